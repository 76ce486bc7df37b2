/** The texts, colours and links of single values, for the lists and the detail views. */
import { element, setText } from './element.js';
import { count, localTime } from './format.js';

/**
 * @import { HostRow, PortRow, RuleRow, ServiceRow, Some, Subject } from '../view.ts'
 * @typedef {object} Cell
 * @property {string} text
 * @property {string} [kind] The class.
 * @property {Subject | URLSearchParams} [link]
 * @property {readonly string[]} [items] The parts of the text, which each get a box.
 */

/**
 * Shows a cell in an element. A link is always a query of this page, whatever the names in it are.
 *
 * @param {HTMLElement} target
 * @param {string | Cell} cell
 * @param {string} moreKinds
 */
export function setCell(target, cell, moreKinds = '') {
  const { text, kind = '', link, items } = typeof cell === 'string' ? { text: cell } : cell;
  target.className = `${moreKinds} ${kind}`.trim();

  if (items !== undefined) {
    setItems(target, items);
    return;
  }

  let anchor = target.querySelector('a');
  if (link === undefined) {
    anchor?.remove();
    setText(target, text);
    return;
  }

  if (anchor === null) {
    anchor = element('a');
    target.replaceChildren(anchor);
  }
  anchor.setAttribute('href', `?${new URLSearchParams(link)}`);
  setText(anchor, text);
}

/**
 * Replaces the elements only if the items have changed, so that the user's selection is preserved.
 *
 * @param {HTMLElement} target
 * @param {readonly string[]} items
 */
function setItems(target, items) {
  const boxes = items.map((item) => {
    const parts = item.split(/(?<=[,+])/).map((part) => element('span', '', part));
    return element('span', 'item', ...parts);
  });
  const content = element('div', '', ...boxes.flatMap((box) => [box, ' ']));

  if (content.textContent !== target.textContent) target.replaceChildren(...content.childNodes);
}

/** @param {HostRow} host */
export const egressText = ({ egressFor }) =>
  egressFor === undefined ? '' : someText(egressFor, (name) => name);

/** @param {RuleRow} rule @returns {Cell} */
export function sourceCell({ source, isAudited, problem }) {
  const notes = [];
  if (isAudited) notes.push('audited, not enforced');
  if (problem !== undefined) notes.push(problem);

  return notes.length === 0
    ? { text: source, kind: 'dim' }
    : { text: `${source} (${notes.join('; ')})`, kind: 'warn' };
}

/** @param {string} host @returns {Cell} */
export const hostCell = (host) => ({ text: host, link: { host } });

/** @param {string} container @param {string} host @returns {Cell} */
export const containerCell = (container, host) => ({ text: container, link: { container, host } });

/** @param {HostRow} host @returns {Cell} */
export function stateCell({ state, downSince, blocked, relay }) {
  // The host answers gossip, but "alive" would suggest that traffic passes.
  if (blocked !== undefined && relay === undefined) return { text: 'no traffic', kind: 'state dead' };
  return {
    text: downSince === undefined ? state : `${state} since ${localTime(downSince)}`,
    kind: `state ${state}`,
  };
}

/** @param {HostRow} host */
export function pathCell({ state, isSelf, blocked, relay, routerPath, address }) {
  if (routerPath === 'relay') return relay === undefined ? 'no relay yet' : `relayed via ${relay}`;
  if (relay !== undefined) return { text: `relayed via ${relay}`, kind: 'warn' };
  if (blocked !== undefined)
    return { text: `blocked (UDP ${blocked.port} ${blocked.direction})`, kind: 'error' };
  if (routerPath !== undefined) return routerPath === 'lan' ? 'direct (LAN)' : 'direct (router)';

  // Clients on other hosts receive neither addresses nor relays, so the path is unknown to them.
  return state === 'alive' && !isSelf && address !== undefined ? 'direct' : '';
}

/** @param {HostRow} host @returns {Cell} */
export function fastPathCell({ fastPath }) {
  const text = fastPath?.state ?? '';
  return { text, kind: text === 'blocked' || text === 'suspended' ? 'warn' : '' };
}

/** @param {HostRow} host */
export const rttText = ({ rttMs }) => (rttMs === undefined ? '' : `${rttMs.toFixed(rttMs < 10 ? 2 : 0)} ms`);

/** @param {HostRow} host */
export const lossCell = ({ loss }) =>
  loss === undefined ? '' : { text: `${(loss * 100).toFixed(1)} %`, kind: loss > 0 ? 'warn' : '' };

/** @param {HostRow} host */
export function sessionCell({ encryption }) {
  if (encryption === undefined) return '';
  return encryption === 'on' ? 'established' : { text: 'no session', kind: 'error' };
}

/** @param {ServiceRow} service */
export function virtualIpCell({ mode, virtualIps }) {
  if (virtualIps.length > 0) return virtualIps.join(', ');
  return { text: mode === 'dnsrr' ? 'none (dnsrr)' : 'none', kind: mode === 'vip' ? 'warn' : 'dim' };
}

/** `2 of 3 up, 1 unhealthy`. @param {ServiceRow} service @returns {Cell} */
export function backendsCell({ backends, away }) {
  if (backends === 0) return { text: 'no containers', kind: 'state dead' };

  const states = Object.entries(away);
  const up = states.reduce((rest, [, number]) => rest - number, backends);
  const parts = [
    `${count(up)} of ${count(backends)} up`,
    ...states.map(([state, number]) => `${count(number)} ${state}`),
  ];
  const text = parts.join(', ');

  if (up === 0) return { text, kind: 'state dead' };
  return { text, kind: up < backends ? 'state suspect' : 'state alive' };
}

/** Each state of a container has the colour of a host's state. */
const COLOURS = new Map([
  ['running', 'alive'],
  ['healthy', 'alive'],
  ['unhealthy', 'dead'],
  ['gone', 'dead'],
]);

/** @param {{ state?: string }} container */
export const healthCell = ({ state }) =>
  state === undefined ? '' : { text: state, kind: `state ${COLOURS.get(state) ?? 'suspect'}` };

/** @param {Some<PortRow>} ports @returns {Cell} */
export function portsCell(ports) {
  const hasConflict = ports.first.some(({ conflict }) => conflict !== undefined);
  return { text: someText(ports, portText), kind: hasConflict ? 'error' : '' };
}

/** `h1:8080→80/tcp`, or `mesh:8080→80/tcp` for a mesh port. @param {PortRow} ports */
function portText({ host, hostAddress, hostPort, port, count: size, protocol, conflict }) {
  const address = hostAddress?.includes(':') ? `[${hostAddress}]` : hostAddress;
  const place = host === undefined ? 'mesh' : (address ?? host);
  const note = conflict === undefined ? '' : ' (conflict)';
  return `${place}:${rangeText(hostPort, size)}→${rangeText(port, size)}/${protocol}${note}`;
}

/** @param {number} first @param {number} size */
export const rangeText = (first, size) => (size > 1 ? `${first}-${first + size - 1}` : `${first}`);

/**
 * @template T
 * @param {Some<T>} some
 * @param {(item: T) => string} textOf
 */
export function someText({ first, total }, textOf) {
  const shown = first.map(textOf).join(', ');
  const rest = total - first.length;
  return rest > 0 ? `${shown} and ${count(rest)} more` : shown;
}

/** @param {number | undefined} value */
export const numberText = (value) => (value === undefined ? '' : count(value));
