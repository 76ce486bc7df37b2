/** The overlayd network behind each network of a project. */
import tap from 'tap';
import { projectNetworks } from '../../../../agent/clients/compose/networks.ts';
import type { ProjectNetwork } from '../../../../agent/clients/compose/networks.ts';
import { projectOf } from './projects.ts';

function networkOf(key: string, definition: object, chosen?: string): ProjectNetwork {
  const networks = { [key]: { name: `shop_${key}`, ...definition } };
  return projectNetworks(projectOf({}, { networks }), chosen)[0]!;
}

void tap.test('names and kinds', async (t) => {
  const cases: [key: string, definition: object, chosen: string | undefined, expected: string][] = [
    ['default', {}, undefined, 'mapped shop'],
    ['default', { driver: 'bridge' }, undefined, 'mapped shop'],
    ['default', { name: 'blue' }, undefined, 'mapped blue'],
    ['default', { external: true }, undefined, 'external shop_default'],
    ['default', { driver: 'macvlan' }, undefined, 'local shop_default'],
    ['default', { driver: 'ipvlan' }, undefined, 'local shop_default'],
    ['default', { driver: 'weave' }, undefined, 'local shop_default'],
    ['default', { name: 'blue', external: true }, 'red', 'mapped red'],
    ['default', { driver: 'overlayd' }, undefined, 'created shop_default'],
    ['default', { driver: 'overlayd' }, 'red', 'mapped red'],
    ['back', {}, undefined, 'mapped shop_back'],
    ['back', { driver: 'overlay', name: 'rear' }, undefined, 'mapped rear'],
    ['back', { driver: 'overlayd:latest' }, undefined, 'created shop_back'],
    ['back', { driver: 'overlayd', driver_opts: { name: 'rear' } }, undefined, 'created rear'],
    ['back', { external: true }, undefined, 'external shop_back'],
    ['back', { driver: 'bridge', name: 'any $name' }, undefined, 'local any $name'],
  ];
  for (const [key, definition, chosen, expected] of cases) {
    const { kind, name } = networkOf(key, definition, chosen);
    t.equal(`${kind} ${name}`, expected, JSON.stringify([key, definition, chosen]));
  }
});

void tap.test('refusals', async (t) => {
  t.throws(() => networkOf('back', { name: 'a$b' }), { message: /not a valid name/, hint: /network "back"/ });
  t.throws(() => networkOf('default', {}, 'x'.repeat(64)), { code: 'OVL_USAGE', hint: /with --network/ });
  t.throws(() => networkOf('back', {}, 'red'), /--network has no effect/);
  t.throws(() => networkOf('default', { driver: 'ipvlan' }, 'red'), /off the LAN/);
});

void tap.test("the default network keeps Compose's name if something depends on that", async (t) => {
  const nameWith = (web: object, ...known: string[]): string =>
    projectNetworks(projectOf({ web }), undefined, known)[0]!.name;
  const labels = { 'traefik.docker.network': 'shop_default' };

  t.equal(nameWith({}), 'shop');
  t.equal(nameWith({}, 'shop_default'), 'shop_default');
  for (const web of [{ labels }, { deploy: { labels } }, { command: ['--network=shop_default'] }])
    t.equal(nameWith(web), 'shop_default', JSON.stringify(web));
  t.equal(nameWith({ environment: { NETWORK: 'workshop_default' } }), 'shop');
  t.equal(nameWith({ labels }, 'shop', 'shop_default'), 'shop', 'a project stays on its network');
});
