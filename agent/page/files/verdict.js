/** The first glance: is everything well, and if not, what is wrong and how to mend it. */
import { byId, element, setText } from './element.js';
import { count, counted } from './format.js';

/**
 * @import { Finding } from '../../base/finding.ts'
 * @import { InsideView, View } from '../view.ts'
 */

const WORDS = { error: 'error', warn: 'warning', info: 'note' };

/** @param {View} view */
export function showVerdict(view) {
  const { level, headline } = verdictOf(view);
  byId('verdict').dataset['level'] = level;
  setText(byId('headline'), headline);
  setText(byId('totals'), totalsOf(view));
  document.title = level === 'well' ? `${view.node} – overlayd` : `${headline} – ${view.node}`;
  if ('findings' in view) showFindings(view);
  const note = byId('note');
  note.hidden = 'findings' in view;
  setText(
    note,
    `Containers, addresses and findings are shown on ${view.node} itself, or through: ssh -L 9472:${location.host} ${location.hostname}`,
  );
}

/**
 * @param {View} view
 * @returns {{ level: 'busy' | 'well' | 'warn' | 'error', headline: string }}
 */
function verdictOf({ problems }) {
  if (problems === undefined) return { level: 'busy', headline: 'Examining this host…' };
  const { error, warn } = problems;
  if (error + warn === 0) return { level: 'well', headline: 'Everything is well' };
  const parts = [error > 0 && counted(error, 'error'), warn > 0 && counted(warn, 'warning')].filter(Boolean);
  return { level: error > 0 ? 'error' : 'warn', headline: parts.join(', ') };
}

/** @param {View} view */
function totalsOf(view) {
  const { alive, suspect, dead } = view.states;
  const lost = [suspect > 0 && `${count(suspect)} suspect`, dead > 0 && `${count(dead)} dead`].filter(
    Boolean,
  );
  return [
    counted(alive + suspect + dead, 'host') + (lost.length > 0 ? ` (${lost.join(', ')})` : ''),
    counted(view.networks.total, 'network'),
    ...('containers' in view ? [counted(view.containers.total, 'container')] : []),
  ].join(' · ');
}

let shown = '';

/** @param {InsideView} view */
function showFindings({ findings, problems = { error: 0, warn: 0, info: 0 } }) {
  const text = JSON.stringify([findings, problems]);
  if (text === shown) return;
  shown = text;
  const notes = findings.filter(({ severity }) => severity === 'info');
  const urgent = findings.filter(({ severity }) => severity !== 'info');
  byId('problems').replaceChildren(
    ...urgent.map(item),
    ...more(problems.error + problems.warn - urgent.length),
  );
  byId('notes').hidden = problems.info === 0;
  byId('notes').replaceChildren(
    element('summary', '', counted(problems.info, 'note')),
    element('ul', '', ...notes.map(item), ...more(problems.info - notes.length)),
  );
}

/** @param {number} rest */
function more(rest) {
  if (rest === 0) return [];
  return [
    element(
      'li',
      'info',
      element('b'),
      element('p', '', ...withCode(`"overlayd doctor" lists ${count(rest)} more.`)),
    ),
  ];
}

/** @param {Finding} finding */
function item({ severity, what, cure }) {
  const text = element('div', '', element('p', '', what));
  if (cure !== undefined) text.append(element('p', 'cure', ...withCode(cure)));
  return element('li', severity, element('b', '', WORDS[severity]), text);
}

/** Commands in quotes, to be copied. @param {string} text */
function withCode(text) {
  return text.split(/"([a-z]+ [^"]+)"/).map((part, i) => (i % 2 === 1 ? element('code', '', part) : part));
}
