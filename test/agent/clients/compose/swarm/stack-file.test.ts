/** Which projects count as stack files. */
import tap from 'tap';
import { isStackFile } from '../../../../../agent/clients/compose/swarm/stack-file.ts';
import { projectOf } from '../projects.ts';

const OVERLAY = { networks: { default: { name: 'shop_default', driver: 'overlay' } } };
const isStack = (web: object, top: object = {}, db: object = {}): boolean =>
  isStackFile(projectOf({ db, web }, top));

void tap.test('a setting that makes no sense without Swarm marks a stack file', async (t) => {
  const settings = [
    { deploy: { labels: { a: 'b' } } },
    { deploy: { update_config: { parallelism: 2 } } },
    { deploy: { placement: { constraints: ['node.hostname == a'] } } },
    { deploy: { mode: 'replicated-job' } },
    { command: ['--providers.swarm'] },
    { hostname: '{{ .Node.Hostname }}' },
    { environment: { DB_HOST: 'shop_db' } },
    { environment: { URL: 'postgres://me:secret@shop_db/orders' } },
    { environment: { PEERS: 'tasks.shop_db' } },
    { command: ['--backend', 'shop_db:5432'] },
  ];
  for (const setting of settings) t.ok(isStack(setting), JSON.stringify(setting));
  t.ok(isStack({ deploy: { replicas: 2 } }, OVERLAY));
  t.ok(isStack({ secrets: [{ source: 'key' }] }, { secrets: { key: { external: true } } }));
});

void tap.test('the settings of ordinary projects do not', async (t) => {
  const settings = [
    { deploy: { mode: 'global' } },
    { deploy: { update_config: { order: 'start-first', monitor: '9s' } } },
    { deploy: { replicas: 2, restart_policy: { delay: '5s' }, resources: { limits: { memory: '1' } } } },
    { ports: [{ target: 80, mode: 'host' }] },
    { environment: { DB_NAME: 'shop_db', URL: 'postgres://shop_db:1234@db/shop_db' } },
    { environment: { TEMPLATE: '{{range .}}{{.Message}}{{end}}' } },
  ];
  for (const setting of settings) t.notOk(isStack(setting), JSON.stringify(setting));
  t.notOk(isStack({}, OVERLAY));
  t.notOk(isStack({ environment: { DB_HOST: 'shop_db' } }, {}, { container_name: 'shop_db' }));
});

void tap.test('x-swarm-stack decides', async (t) => {
  t.ok(isStack({}, { 'x-swarm-stack': true }));
  t.notOk(isStack({ deploy: { labels: { a: 'b' } } }, { 'x-swarm-stack': 'false' }));
  t.throws(() => isStack({}, { 'x-swarm-stack': 'yes' }), { code: 'OVL_USAGE', message: /but is "yes"/ });
});
