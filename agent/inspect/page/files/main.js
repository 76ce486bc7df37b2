/** Polls the daemon every two seconds while the page is visible, and shows the response. */
import { byId, setText } from './element.js';
import { duration } from './format.js';
import { openLists } from './lists.js';
import { openTraffic } from './traffic.js';
import { showVerdict } from './verdict.js';

/** @import { View } from '../view.ts' */

const EVERY_MS = 2_000;
const PATIENCE_MS = 10_000;
const TYPING_MS = 150;

const find = /** @type {HTMLInputElement} */ (byId('find'));
const traffic = openTraffic();
/** The name of the expanded list. @type {string | undefined} */
let long;
const lists = openLists((id) => {
  long = long === id ? undefined : id;
  askIn(0);
});
/** @type {ReturnType<typeof setTimeout> | undefined} */
let timer;
let questions = 0;
/** @type {string | undefined} */
let version;

/** @param {number} ms */
function askIn(ms) {
  clearTimeout(timer);
  timer = setTimeout(() => void ask(), ms);
}

async function ask() {
  const question = ++questions;
  const answer = await answerTo(new URLSearchParams({ find: find.value, ...(long && { more: long }) }));
  // A newer request has been sent in the meantime, so this response is outdated.
  if (question !== questions) return;
  if (!document.hidden) askIn(EVERY_MS);
  if (answer instanceof Error) lost(answer);
  else show(answer);
}

/**
 * @param {URLSearchParams} query
 * @returns {Promise<View | Error>}
 */
async function answerTo(query) {
  try {
    const answer = await fetch(`state.json?${query}`, { signal: AbortSignal.timeout(PATIENCE_MS) });
    if (answer.ok) return await answer.json();
    return new Error(answer.status === 503 ? 'it is starting' : `HTTP ${answer.status}`);
  } catch {
    return new Error('retrying');
  }
}

/** @param {View} view */
function show(view) {
  version ??= view.version;
  // The daemon was upgraded, so load the new version of the page.
  if (version !== view.version) location.reload();
  document.body.classList.remove('lost');
  setText(byId('node'), view.node);
  setText(byId('about'), `overlayd ${view.version}, up ${duration(view.uptimeSeconds)}`);
  showVerdict(view);
  traffic.show(view.traffic);
  lists.show(view, long);
}

/** Keeps the last data on the page, and marks it as outdated. @param {Error} why */
function lost({ message }) {
  document.body.classList.add('lost');
  byId('verdict').dataset['level'] = 'error';
  byId('note').hidden = true;
  setText(byId('headline'), 'No response from overlayd');
  setText(byId('totals'), `${message}; the data shown is outdated`);
}

find.value = new URLSearchParams(location.search).get('find') ?? '';
find.addEventListener('input', () => {
  history.replaceState(null, '', find.value === '' ? '.' : `?${new URLSearchParams({ find: find.value })}`);
  askIn(TYPING_MS);
});
document.addEventListener('keydown', (event) => {
  if (event.key === '/' && document.activeElement !== find) {
    event.preventDefault();
    find.select();
  } else if (event.key === 'Escape' && document.activeElement === find) {
    find.blur();
  }
});
document.addEventListener('visibilitychange', () => {
  if (document.hidden) clearTimeout(timer);
  else askIn(0);
});
void ask();
