/** The heading and the facts of a detail view. The daemon chooses the lists that follow them. */
import {
  backendsCell,
  egressText,
  fastPathCell,
  healthCell,
  hostCell,
  lossCell,
  pathCell,
  rttText,
  sessionCell,
  setCell,
  stateCell,
  virtualIpCell,
} from './cells.js';
import { byId, element, setText } from './element.js';

/**
 * @import { ContainerRow, Detail, HostRow, ServiceRow, View } from '../view.ts'
 * @import { Cell } from './cells.js'
 * @typedef {[title: string, value: string | Cell, kind?: string]} Fact
 */

const TITLES = { host: 'Host', service: 'Service', container: 'Container' };

/** @param {View} view */
export function showDetail(view) {
  const detail = 'detail' in view ? view.detail : undefined;
  byId('detail').hidden = detail === undefined;
  if (detail === undefined) {
    delete document.body.dataset['view'];
    return;
  }

  document.body.dataset['view'] = detail.kind === 'host' && detail.row?.isSelf ? 'self' : 'other';
  const title = `${TITLES[detail.kind]} ${detail.name}`;
  setText(byId('subject'), title);
  document.title = `${title} – ${document.title}`;
  setText(
    byId('absent'),
    detail.row === undefined ? `This ${detail.kind} is not listed. It may have been removed.` : '',
  );

  showFacts(factsOf(detail).filter(([, value]) => (typeof value === 'string' ? value : value.text) !== ''));
}

/**
 * Updates the elements in place, so that the user's selection is preserved. @param {readonly Fact[]} facts
 */
function showFacts(facts) {
  const list = byId('facts');
  const terms = list.getElementsByTagName('dt');
  const values = list.getElementsByTagName('dd');

  while (list.children.length > 2 * facts.length) list.lastElementChild?.remove();
  for (const [i, [title, value, kind]] of facts.entries()) {
    setText(terms[i] ?? list.appendChild(element('dt')), title);
    setCell(values[i] ?? list.appendChild(element('dd')), value, kind);
  }
}

/** @param {Detail} detail @returns {Fact[]} */
function factsOf({ kind, row }) {
  if (row === undefined) return [];
  if (kind === 'host') return hostFacts(row);
  return kind === 'service' ? serviceFacts(row) : containerFacts(row);
}

const FAST_PATHS = new Map([
  ['active', 'the kernel sends unencrypted traffic to the host'],
  ['idle', 'there has been no unencrypted traffic to the host recently'],
  ['probing', 'no probe has returned yet'],
]);

/** @param {HostRow} host @returns {Fact[]} */
function hostFacts(host) {
  const { address = '', dataAddress = '', version = '', pathMtu } = host;
  const fastPath = fastPathCell(host);
  const reason = host.fastPath?.reason ?? FAST_PATHS.get(fastPath.text);

  return [
    ['State', stateCell(host)],
    ['Role', host.role ?? ''],
    ['Egress host of', egressText(host)],
    ['Version', version],
    ['Address', address, 'code'],
    ['Data address', dataAddress, 'code'],
    ['Path', pathCell(host)],
    ['Fast path', reason === undefined ? fastPath : { ...fastPath, text: `${fastPath.text} (${reason})` }],
    ['Encrypted session', sessionCell(host)],
    ['Round trip', rttText(host)],
    ['Probe loss', lossCell(host)],
    ['Path MTU', `${pathMtu ?? ''}`],
  ];
}

const MODES = {
  vip: 'vip (the name resolves to the virtual IP)',
  dnsrr: 'dnsrr (the name resolves to the addresses of the backends)',
  none: 'none (the name resolves to the address of its container)',
};

/** @param {ServiceRow} service @returns {Fact[]} */
function serviceFacts(service) {
  return [
    ['Backends', backendsCell(service)],
    ['Network', service.network],
    ['Virtual IP', virtualIpCell(service), 'code'],
    ['Mode', MODES[service.mode ?? 'none']],
  ];
}

/** @param {ContainerRow} container @returns {Fact[]} */
function containerFacts(container) {
  return [
    ['State', healthCell(container)],
    ['Host', hostCell(container.host)],
  ];
}
