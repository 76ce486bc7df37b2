/** The owner of a network's gateway through updates, removals, partitions, a cluster file and an upgrade. */
import { join } from 'node:path';
import t from 'tap';
import { networksApi } from '../../agent/overlay/networks/commands/api.ts';
import { buildProblem, buildRelease } from '../released/build.ts';
import { PREVIOUS } from '../released/samples.ts';
import { FileUser } from './cluster-file.ts';
import { launch } from './configured-networks.ts';
import { threeHosts } from './egress-operator.ts';
import type { Host } from './host.ts';
import { Operator } from './operator.ts';
import { loadProgram } from './program.ts';

const LABEL = 'overlayd.host-gateway';
const NAMED = { subnets: ['10.60.0.0/24'], gateways: ['10.60.0.9'] };
const WITH_ROUTER = { ...NAMED, labels: { [LABEL]: 'false' } };

const definitionsOn = ({ daemon }: Host) => daemon!.networks.open.definitions;
const optionOn = (host: Host, name = 'red'): string | undefined =>
  definitionsOn(host).find(name)!.labels[LABEL];

await t.test('the hosts own a named gateway, and the next network inherits each owner', async (test) => {
  const { a, b, c, create, update, recreate } = await threeHosts(test);
  await create(a, NAMED);
  test.equal(optionOn(b), 'true');
  await recreate(b, NAMED);
  test.equal(optionOn(c), 'true');

  await update(a, { mesh: true });
  await test.rejects(update(a, { hostGateway: false }), { message: /has --opt mesh, which needs the hosts/ });
  await update(a, { hostGateway: false, mesh: false });
  await test.rejects(update(a, { routed: true }), { message: /has --opt host-gateway=false/ });
  await recreate(c, NAMED);
  test.equal(optionOn(a), 'false');

  const routed = { ...NAMED, labels: { 'overlayd.routed': 'true' } };
  await test.rejects(recreate(a, routed), { message: /cannot keep host-gateway=false/ });
  await create(a, { ...routed, labels: { ...routed.labels, [LABEL]: 'true' } });
  test.strictSame(
    [a, b, c].map((host) => optionOn(host)),
    ['true', 'true', 'true'],
  );
});

await t.test('a network whose creator did not know the router gets it after the partition', async (test) => {
  const { operator, a, b, c, create, remove, heal } = await threeHosts(test);
  operator.cut(c);
  await create(a, WITH_ROUTER);
  await remove(a);
  await create(c, NAMED);
  await heal();
  test.strictSame(
    [a, b, c].map((host) => optionOn(host)),
    ['false', 'false', 'false'],
  );
});

await t.test("a user's choice outranks a router that a host records later", async (test) => {
  const { operator, a, b, c, create, update, heal } = await threeHosts(test);
  await create(a, NAMED);
  await update(a, { hostGateway: 'default' });
  operator.cut(c);
  await update(a, { hostGateway: true });
  await operator.on(c, () => definitionsOn(c).updates.recordRouter('red'));
  test.equal(optionOn(c), 'false');
  await heal();
  test.strictSame(
    [a, b, c].map((host) => optionOn(host)),
    ['true', 'true', 'true'],
  );
});

await t.test('a cluster file changes the owner only if it names the option', async (test) => {
  const { operator, a } = await threeHosts(test);
  const user = new FileUser(operator, a);
  const fileWith = (options: string): string =>
    `networks:\n  red: { subnet: 10.60.0.0/24, gateway: 10.60.0.9, options: { ${options} } }\n`;
  const matches = { status: 0, stdout: 'The cluster matches the file.\n' };

  test.match(await user.apply(fileWith('routed: true')), { status: 0 });
  test.match(await user.apply(fileWith('routed: false, host-gateway: false')), { status: 0 });
  test.equal(optionOn(a), 'false');
  test.match(await user.apply(await user.export(), '--prune'), matches);
  await user.apply(fileWith(''));
  test.match(await user.apply(fileWith(''), '--prune'), { stderr: /--prune cannot remove/ });
  test.equal(optionOn(a), 'false');

  test.match(await user.apply(fileWith('mesh: true, host-gateway: true')), { status: 0 });
  test.match(await user.apply(fileWith('mesh: true'), '--prune'), matches);
  test.equal(optionOn(a), 'true');
});

const skip = buildProblem(PREVIOUS) ?? false;
await t.test(
  'a network that the previous release has removed passes on its owner',
  { skip },
  async (test) => {
    const operator = new Operator(test);
    const released = await loadProgram(join(buildRelease(PREVIOUS), '../../..'));
    const a = await launch(operator, 'a', operator.environmentOf(), released);
    const create = (name: string, request: object) =>
      operator.ask(a, networksApi.create, { name, ...request });
    const remove = (name: string) =>
      operator.on(a, (daemon) => daemon.api(networksApi.remove, undefined, name, {}));
    const other = { subnets: ['10.61.0.0/24'], gateways: ['10.61.0.9'] };

    await create('red', WITH_ROUTER);
    await create('blue', other);
    await remove('red');
    await remove('blue');
    a.program = await loadProgram();
    await operator.restart(a);

    await create('red', NAMED);
    await create('blue', other);
    test.strictSame(
      [optionOn(a), optionOn(a, 'blue')],
      ['false', undefined],
      'a router may still come for blue',
    );
  },
);
