/** Services that reach another service through a published port of their own host. */
import tap from 'tap';
import { on } from '../projects.ts';
import { warningsOf } from '../warnings.ts';

const publishing = (port: string, more: object = {}): object => ({
  ...on('a'),
  ports: [{ published: port, ...more }],
});
const WEB = { ...on('b'), environment: { API: 'http://host.docker.internal:9000/v1' } };

void tap.test('each way to name a port of the host', async (t) => {
  const cases: [port: string, web: object][] = [
    ['9000', WEB],
    ['80', { environment: { API: 'http://host.docker.internal' } }],
    ['443', { command: ['--api=wss://host.docker.internal/feed'] }],
    ['9000', { environment: { API_HOST: 'host.docker.internal', API_PORT: '9000' } }],
    ['9000', { extra_hosts: ['outside=host-gateway'], command: ['outside:9000'] }],
    ['9000', { network_mode: 'host', networks: {}, command: ['127.0.0.1:9000'] }],
    ['24224', { logging: { driver: 'fluentd' } }],
    ['12201', { logging: { driver: 'gelf', options: { 'gelf-address': 'udp://localhost:12201' } } }],
  ];
  for (const [port, web] of cases) {
    t.equal(
      warningsOf({ api: publishing(port), web: { ...on('b'), ...web } }),
      `service "web" connects to its own host at port ${port}, which "api" publishes only on a. Give them the same hosts, or let a program connect to "api" through a network.`,
    );
    t.equal(warningsOf({ api: publishing(port), web: { ...web, ...on('a') } }), '');
  }
});

void tap.test('a port that is open there, or is not from the project', async (t) => {
  const mesh = { shop: { labels: { 'overlayd.mesh': 'true' } } };
  t.equal(warningsOf({ api: publishing('9000'), web: WEB }, mesh), '');
  t.match(warningsOf({ api: publishing('9000', { mode: 'host' }), web: WEB }, mesh), 'port 9000');
  t.equal(
    warningsOf({ api: publishing('9000'), other: { ...publishing('9000'), ...on('b') }, web: WEB }),
    '',
  );
  t.equal(warningsOf({ api: publishing('9001'), web: WEB }), '');
  t.equal(warningsOf({ api: publishing('9000'), web: { ...on('b'), command: ['localhost:9000'] } }), '');
});
