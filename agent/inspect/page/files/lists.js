/** Defines the lists of the status page and the contents of their columns. */
import { byId, element, setText } from './element.js';
import { count, localTime } from './format.js';
import { Table } from './table.js';

/**
 * @import { ContainerRow, HostRow, Listed, NetworkRow, ServiceRow, View } from '../view.ts'
 * @import { Column } from './table.js'
 */

/** Column kinds: `code` is monospaced, `number` is right-aligned, and `extra` is hidden first on narrow screens. */

/** @type {readonly Column<HostRow>[]} */
const HOSTS = [
  { title: 'Host', cell: ({ name, isSelf }) => ({ text: name, ...(isSelf && { kind: 'self' }) }) },
  { title: 'State', cell: stateCell },
  { title: 'Address', kind: 'code extra', cell: ({ address = '' }) => address },
  {
    title: 'Round trip',
    kind: 'number',
    cell: ({ rttMs }) => (rttMs === undefined ? '' : `${rttMs.toFixed(rttMs < 10 ? 2 : 0)} ms`),
  },
  {
    title: 'Probe loss',
    kind: 'number extra',
    cell: ({ loss = 0 }) => (loss === 0 ? '' : { text: `${(loss * 100).toFixed(1)} %`, kind: 'warn' }),
  },
  {
    title: 'Path MTU',
    kind: 'number extra',
    cell: ({ pathMtu }) => (pathMtu === undefined ? '' : `${pathMtu}`),
  },
  {
    title: 'Encrypted session',
    kind: 'extra',
    cell: ({ encryption }) =>
      encryption === 'missing'
        ? { text: 'no session', kind: 'error' }
        : encryption === 'on'
          ? 'established'
          : '',
  },
  { title: 'Path', cell: pathCell },
  { title: 'Containers', kind: 'number', cell: ({ containers }) => numberText(containers) },
];

/** Clients on other hosts receive only names and counts. @typedef {Pick<NetworkRow, 'name'> & Partial<NetworkRow>} Network */

/** @type {readonly Column<Network>[]} */
const NETWORKS = [
  { title: 'Network', cell: ({ name }) => name },
  {
    title: 'Subnet',
    kind: 'code',
    cell: ({ subnets = [] }) => subnets.join(', '),
  },
  { title: 'State', kind: 'error', cell: ({ isConflict }) => (isConflict ? 'conflict' : '') },
  { title: 'VNI', kind: 'number extra', cell: ({ vni }) => (vni === undefined ? '' : `${vni}`) },
  { title: 'MTU', kind: 'number extra', cell: ({ mtu }) => (mtu === undefined ? '' : `${mtu}`) },
  {
    title: 'Encrypted',
    kind: 'extra',
    cell: ({ encrypted }) => (encrypted === undefined ? '' : encrypted ? 'yes' : 'no'),
  },
  { title: 'Hosts', kind: 'number', cell: ({ hosts }) => numberText(hosts) },
  { title: 'Containers', kind: 'number', cell: ({ containers }) => numberText(containers) },
];

/** @type {readonly Column<ServiceRow>[]} */
const SERVICES = [
  { title: 'Name', cell: ({ name }) => name },
  { title: 'Network', kind: 'extra', cell: ({ network }) => network },
  { title: 'Containers', kind: 'number', cell: ({ containers }) => count(containers) },
  {
    title: 'Away',
    kind: 'warn',
    cell: ({ away }) =>
      Object.entries(away)
        .map(([state, number]) => `${count(number)} ${state}`)
        .join(', '),
  },
  { title: 'Hosts', cell: ({ hosts }) => some(hosts) },
  { title: 'Published ports', kind: 'code', cell: ({ ports }) => some(ports) },
];

/** @type {readonly Column<ContainerRow>[]} */
const CONTAINERS = [
  { title: 'Container', cell: ({ name }) => (name === undefined ? { text: 'no name', kind: 'dim' } : name) },
  { title: 'Host', cell: ({ host }) => host },
  { title: 'Network', cell: ({ network }) => network },
  { title: 'Addresses', kind: 'code', cell: ({ addresses }) => addresses.join(', ') },
  { title: 'MAC', kind: 'code extra', cell: ({ mac }) => mac },
];

/** @param {HostRow} host */
function stateCell({ state, downSince, blocked, relay }) {
  const text = downSince === undefined ? state : `${state} since ${localTime(downSince)}`;
  // A green dot would suggest that traffic passes.
  return { text, kind: `state ${blocked !== undefined && relay === undefined ? 'dead' : state}` };
}

/** @param {HostRow} host */
function pathCell({ state, isSelf, blocked, relay, address }) {
  if (relay !== undefined) return { text: `relayed via ${relay}`, kind: 'warn' };
  if (blocked !== undefined) {
    return { text: `blocked (UDP ${blocked.port} ${blocked.direction})`, kind: 'error' };
  }
  // Clients on other hosts receive neither addresses nor relays, so the path is unknown to them.
  return state === 'alive' && !isSelf && address !== undefined ? 'direct' : '';
}

const SOME = 3;

/** @param {readonly string[]} texts */
function some(texts) {
  const rest = texts.length - SOME;
  return texts.slice(0, SOME).join(', ') + (rest > 0 ? ` and ${count(rest)} more` : '');
}

/** @param {number | undefined} value */
const numberText = (value) => (value === undefined ? '' : count(value));

/** @template Row */
class List {
  #section;
  #table;
  #count = element('span', 'count');
  #more = element('button');

  /**
   * @param {string} id
   * @param {readonly Column<Row>[]} columns
   * @param {(row: Row) => string} keyOf
   * @param {(id: string) => void} onMore
   */
  constructor(id, columns, keyOf, onMore) {
    this.#section = byId(id);
    this.#table = new Table(columns, keyOf);
    const heading = this.#section.querySelector('h2');
    heading?.append(' ', this.#count);
    this.#table.element.setAttribute('aria-label', heading?.firstChild?.textContent?.trim() ?? id);
    this.#more.type = 'button';
    this.#more.addEventListener('click', () => onMore(id));
    this.#section.append(this.#table.element, this.#more);
  }

  /**
   * @param {Listed<Row> | undefined} list
   * @param {boolean} isLong
   */
  show(list, isLong) {
    this.#section.hidden = list === undefined || list.total === 0;
    if (list === undefined) return;
    const { total, found, rows } = list;
    setText(this.#count, found === total ? count(total) : `${count(found)} of ${count(total)}`);
    this.#table.element.hidden = rows.length === 0;
    this.#table.show(rows);
    const rest = found - rows.length;
    this.#more.hidden = rest === 0 && !isLong;
    this.#more.setAttribute('aria-expanded', `${isLong}`);
    setText(this.#more, isLong ? 'Show fewer' : `${count(rest)} more`);
  }
}

/** @param {(id: string) => void} onMore Called with the name of a list to expand or collapse. */
export function openLists(onMore) {
  /** @type {List<HostRow>} */
  const hosts = new List('hosts', HOSTS, ({ name }) => name, onMore);
  /** @type {List<Network>} */
  const networks = new List('networks', NETWORKS, ({ name, vni }) => `${vni} ${name}`, onMore);
  const services = new List('services', SERVICES, ({ name, network }) => `${network} ${name}`, onMore);
  const containers = new List('containers', CONTAINERS, ({ mac, network }) => `${mac} ${network}`, onMore);
  return {
    /**
     * @param {View} view
     * @param {string | undefined} long The name of the expanded list.
     */
    show(view, long) {
      hosts.show(view.hosts, long === 'hosts');
      networks.show(view.networks, long === 'networks');
      services.show('services' in view ? view.services : undefined, long === 'services');
      containers.show('containers' in view ? view.containers : undefined, long === 'containers');
    },
  };
}
