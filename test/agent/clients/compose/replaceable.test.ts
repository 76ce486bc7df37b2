/** Which services may have their new container beside the old one. */
import tap from 'tap';
import type { Image } from '../../../../agent/clients/compose/engine/image.ts';
import { whyNotReplaceable } from '../../../../agent/clients/compose/replaceable.ts';
import { deploymentOf } from './deployments.ts';
import type { Situation } from './deployments.ts';

const CHECKED = { 'x-hosts': ['a'], healthcheck: { test: ['CMD', 'true'] } };
const MESH = { shop: { labels: { 'overlayd.mesh': 'true' } } };
const PLAIN = { id: '1', volumes: [], healthTest: [] };

interface Given {
  image?: Image;
  others?: object;
  situation?: Situation;
}

function reasonOf(web: object, { image = PLAIN, others = {}, situation = {} }: Given = {}) {
  const deployment = deploymentOf({ web: { ...CHECKED, ...web }, ...others }, situation);
  return whyNotReplaceable(deployment.services[0]!, deployment, image);
}

void tap.test('replaceable services', async (t) => {
  t.equal(reasonOf({}), undefined);
  t.equal(
    reasonOf({ healthcheck: undefined, deploy: { update_config: { order: 'start-first' } } }),
    undefined,
  );
  t.equal(reasonOf({ healthcheck: {} }, { image: { ...PLAIN, healthTest: ['CMD', 'true'] } }), undefined);
  t.equal(reasonOf({ volumes: [{ type: 'bind', source: '/srv', read_only: true }] }), undefined);
  t.equal(reasonOf({ ports: [{ published: '80' }] }, { situation: MESH }), undefined);
});

void tap.test('other services', async (t) => {
  const first = { deploy: { update_config: { order: 'start-first' } } };
  const awaiting = { ...CHECKED, depends_on: { web: { condition: 'service_completed_successfully' } } };
  const cases = [
    ['has no health check', reasonOf({ healthcheck: { test: ['NONE'] } })],
    ['has no health check', reasonOf({ healthcheck: { test: ['CMD', 'true'], disable: true } })],
    ['stores data', reasonOf({ ...first, volumes: [{ type: 'volume', source: 'data' }] })],
    ['stores data', reasonOf(first, { image: { ...PLAIN, volumes: ['/data'] } })],
    ['holds a port', reasonOf({ ports: [{ published: '80' }] })],
    ['holds a port', reasonOf({ ports: [{ published: '80', mode: 'host' }] }, { situation: MESH })],
    ['holds a port', reasonOf({ ports: [{ published: '80', host_ip: '::1' }] }, { situation: MESH })],
    ['fixed container_name', reasonOf({ container_name: 'web' })],
    ['fixed hostname', reasonOf({ hostname: 'web' })],
    ['fixed ipv4_address', reasonOf({ networks: { default: { ipv4_address: '10.1.0.9' } } })],
    ['no network of overlayd', reasonOf({ networks: {}, network_mode: 'host' })],
    ['stop-first', reasonOf({ deploy: { update_config: { order: 'stop-first' } } })],
    ['shares', reasonOf({}, { others: { side: { ...CHECKED, network_mode: 'service:web' } } })],
    ['is a job', reasonOf({}, { others: { app: awaiting } })],
  ] as const;
  for (const [expected, reason] of cases) t.ok(reason?.includes(expected), `${expected}: ${reason}`);
});
