/** The hosts of a service, from x-hosts and from Swarm's settings. */
import tap from 'tap';
import { placeServices } from '../../../../agent/clients/compose/placement.ts';
import { HOSTS, on, projectOf } from './projects.ts';

const hostsOf = (service: object, top: object = {}, known = HOSTS): readonly string[] | undefined =>
  placeServices(projectOf({ db: service }, top), known)[0]?.hosts;
const where = (...constraints: string[]): object => ({ deploy: { placement: { constraints } } });
const global = (...constraints: string[]): object => ({
  deploy: { mode: 'global', placement: { constraints } },
});

void tap.test('the first rule that applies gives the hosts', async (t) => {
  const cases: [service: object, top: object, hosts: string][] = [
    [{}, on('b'), 'b'],
    [on('c', 'a', 'c'), on('b'), 'a c'],
    [{ 'x-hosts': 'B, a' }, {}, 'a b'],
    [{ ...on('a'), 'x-host': 'an anchor' }, {}, 'a'],
    [global(), on('b'), 'a b c'],
    [{ ...global(), ...on('a', 'b') }, {}, 'a b'],
    [global('node.hostname != b'), {}, 'a c'],
    [where('node.hostname==c'), on('b'), 'c'],
    [where(' Node.Hostname == C '), {}, 'c'],
    [where('node.hostname != a'), on('a', 'b'), 'b'],
    [where('node.hostname != a', 'node.hostname != b'), {}, 'c'],
    [{ ...where('node.hostname != a'), ...on('a', 'c') }, {}, 'c'],
  ];
  for (const [service, top, hosts] of cases)
    t.equal(hostsOf(service, top)?.join(' '), hosts, JSON.stringify([service, top]));
});

void tap.test('names of hosts', async (t) => {
  t.strictSame(hostsOf({ 'x-hosts': [10, 2] }, {}, ['2', '10']), ['2', '10'], 'YAML reads these as numbers');
  t.strictSame(hostsOf(on('Web'), {}, ['web', 'Web']), ['Web']);
  t.throws(() => hostsOf(on('WEB'), {}, ['web', 'Web']), /"WEB", which is not in the cluster/);
});

void tap.test('each error names its cause', async (t) => {
  const cases: [service: object, top: object, message: RegExp][] = [
    [{}, {}, /service "db" has no host, and overlayd does not choose one/],
    [where('node.hostname != a'), {}, /does not choose one/],
    [where('node.hostname == a', 'node.hostname == b'), {}, /none of a, b, c meets all its constraints/],
    [{ ...where('node.hostname == a'), ...on('b') }, {}, /none of b meets/],
    [on('d'), {}, /service "db" names the host "d", which is not in the cluster/],
    [on('a'), on('d'), /the top of the file names the host "d"/],
    [global('node.hostname != d'), {}, /names the host "d"/],
    [{ ...where('node.role == manager'), ...on('a') }, {}, /has the constraint "node.role == manager"/],
    [where('node.hostname = a'), {}, /has the constraint/],
    [on(), on('a'), /must list at least one host, but is \[\]/],
    [{ 'x-hosts': null }, on('a'), /but is null/],
    [{ 'x-hosts': ['a', { b: 1 }] }, {}, /must list at least one host/],
    [{ 'x-host': ['b'] }, on('a'), /has the key "x-host" instead of x-hosts/],
    [on('a'), { jobs: { backup: on('a') } }, /has "jobs", which overlayd cannot place: backup/],
    [{ deploy: on('b') }, on('a'), /has x-hosts under "deploy"/],
    [on('\u001B[2J'), {}, /the host "\uFFFD\[2J"/],
  ];
  for (const [service, top, message] of cases)
    t.throws(() => hostsOf(service, top), { code: 'OVL_COMPOSE_PLACEMENT', message });
  t.throws(() => hostsOf({}, {}, ['a']), /has no host/, 'a cluster of one host may grow');
  t.throws(() => placeServices(projectOf({}), HOSTS), /the project has no services/);
});
