/** The text of the override. */
import tap from 'tap';
import { parse } from 'yaml';
import { authorOf, overrideText } from '../../../../agent/clients/compose/override.ts';
import { on, placed } from './projects.ts';
import type { Services } from './projects.ts';

function textFor(services: Services, command = 'overlayd compose'): string {
  return overrideText({
    ...placed(services),
    existing: new Map(),
    host: 'a',
    projectName: undefined,
    command,
  });
}

const read = (text: string): { services: Record<string, object> } =>
  parse(text, { version: '1.1', logLevel: 'error' }) as { services: Record<string, object> };

void tap.test('the services of this host get only the labels that they lack', async (t) => {
  const text = textFor({
    alone: on('a'),
    web: on('a', 'b'),
    named: { ...on('a', 'b'), labels: { 'overlayd.service': 'front' } },
    agent: { ...on('a'), deploy: { mode: 'global', endpoint_mode: 'dnsrr' } },
    outside: { ...on('a', 'b'), network_mode: 'host', networks: {} },
    'no-host-name-': on('a', 'b'),
    no: on('a', 'b'),
  });
  t.strictSame(read(text), {
    services: {
      web: { labels: { 'overlayd.service': 'web' } },
      agent: { labels: { 'overlayd.service': 'agent', 'overlayd.endpoint': 'dnsrr' } },
      no: { labels: { 'overlayd.service': 'no' } },
    },
    networks: { default: { name: 'shop', external: true } },
  });
});

void tap.test('the services of other hosts are disabled', async (t) => {
  const text = textFor({
    constructor: on('b'),
    built: { ...on('b'), build: { context: '.' } },
    sidecar: { ...on('b'), network_mode: 'service:built', ipc: 'service:built', volumes_from: ['built:ro'] },
  });
  const { services } = read(text);
  t.strictSame(services['constructor'], { scale: 0, deploy: { replicas: 0 }, pull_policy: 'never' });
  t.strictSame(services['built'], { scale: 0, deploy: { replicas: 0 } });
  t.match(text, 'network_mode: none\n    ipc: !reset null\n    volumes_from: !reset null\n');
});

void tap.test('a file name stays in its comment', async (t) => {
  const text = textFor({ db: on('a') }, 'overlayd compose -f x\nname: other\u2028volumes: {}');
  t.strictSame(Object.keys(read(text)), ['services', 'networks']);
  t.notMatch(text, '\u2028');
});

void tap.test('the author of a file', async (t) => {
  const text = textFor({ db: on('b') });
  const author = (content: string, encoding?: BufferEncoding): string =>
    authorOf(Buffer.from(content, encoding));
  const windows = `\uFEFF${text.replaceAll('\n', '\r\n')}\r\n`;
  t.equal(author(text), 'overlayd');
  t.equal(author(windows), 'overlayd');
  t.equal(author(windows, 'utf16le'), 'overlayd');
  t.equal(author(textFor({ db: on('b') }, 'overlayd compose -f a\u00a0b.yaml')), 'overlayd');
  t.equal(author(text.replace('scale: 0', 'scale: 1')), 'both');
  t.equal(author(`# mine\n${text}`), 'both');
  t.equal(author('services: {}\n'), 'user');
  t.equal(author(''), 'user');
});
