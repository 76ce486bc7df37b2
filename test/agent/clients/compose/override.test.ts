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

void tap.test('a service of another host is replaced as a whole', async (t) => {
  const text = textFor({
    web: { ...on('a'), image: 'nginx', platform: 'linux/arm64' },
    db: { ...on('b'), image: 'postgres', volumes: [{ type: 'volume', source: 'data' }] },
    debug: { ...on('b'), profiles: ['no'], depends_on: { db: { condition: 'x', required: false } } },
  });
  const placeholder = {
    image: 'nginx',
    platform: 'linux/arm64',
    entrypoint: ['/service-of-another-host'],
    pull_policy: 'never',
    scale: 0,
    deploy: { replicas: 0 },
    network_mode: 'none',
  };
  t.strictSame(read(text).services, {
    db: placeholder,
    debug: {
      ...placeholder,
      profiles: ['no'],
      depends_on: { db: { condition: 'service_started', required: false } },
    },
  });
  t.match(text, '  db: !override\n');
  t.match(textFor({ constructor: on('b') }), '  constructor: !override\n');
});

void tap.test('a placeholder has an image that can be pulled, even if this host names none', async (t) => {
  const text = textFor({
    web: { ...on('a'), build: {} },
    debug: { ...on('a'), image: 'debug', profiles: ['debug'] },
    db: { ...on('b'), image: 'postgres' },
    app: { ...on('b'), image: 'app', build: {} },
  });
  t.strictSame(text.match(/(?<=image: ).*/g), ['postgres', 'hello-world']);
});

void tap.test('a service that has moved away keeps its hook for the stop', async (t) => {
  const db = { ...on('b'), image: 'db', user: 'db', pre_stop: [{ command: ['flush'] }], profiles: ['all'] };
  const removed = Array.from(textFor({ db }).matchAll(/(\w+): !reset/g), ([, key]) => key!);
  t.strictSame(removed.sort(), ['env_file', 'label_file', 'networks', 'user']);
});

void tap.test('a service of another host keeps its build only for a service of this host', async (t) => {
  const builders = (local: object): string[] => {
    const { services } = read(
      textFor({
        local: { ...on('a'), ...local },
        app: { ...on('b'), image: 'app', build: { additional_contexts: { from: 'service:base' } } },
        base: { ...on('b'), build: {} },
      }),
    );
    return ['app', 'base'].filter((name) => !('image' in services[name]!));
  };
  const cases: [local: object, builders: string[]][] = [
    [{ image: 'nginx', depends_on: { app: {} } }, []],
    [{ image: 'app:2' }, []],
    [{ image: 'app', build: {} }, []],
    [{ image: 'docker.io/library/app:latest' }, ['app', 'base']],
    [{ image: 'nginx', volumes: [{ type: 'image', source: 'shop-base' }] }, ['base']],
    [{ build: { args: { BASE: 'shop-base' } } }, ['base']],
    [{ build: { dockerfile_inline: 'from shop-base AS first\nCOPY app /' } }, ['base']],
    [{ build: { dockerfile_inline: 'FROM scratch\nCOPY --from=shop-base / /' } }, ['base']],
  ];
  for (const [local, expected] of cases) t.strictSame(builders(local), expected, JSON.stringify(local));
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
