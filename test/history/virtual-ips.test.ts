/** Virtual IPs and containers share a small subnet, on hosts that learn of each other's choices by gossip. */
import t from 'tap';
import type { Test } from 'tap';
import { networksApi } from '../../agent/overlay/networks/commands/api.ts';
import { portsApi } from '../../agent/overlay/ports/api.ts';
import { attachmentsApi } from '../../agent/runtimes/attachments/api.ts';
import { addressOf } from '../../proto/prefix.ts';
import type { Host } from './host.ts';
import { Operator } from './operator.ts';

const BLOCK = Array.from({ length: 8 }, (_, index) => `10.60.0.${16 + index}`);
/** The subnet has 29 addresses for containers. */
const OUTSIDE_BLOCK = 21;

/** Host a has created the network, and has no container on it. */
async function cluster(test: Test, names = ['b']) {
  const user = new Operator(test);
  const a = await user.add('a');
  const others: Host[] = [];
  for (const name of names) others.push(await user.add(name, a));
  await user.ask(a, networksApi.create, { name: 'red', subnets: ['10.60.0.0/27'] });
  await user.wait(12);

  const run = async (host: Host, more?: Parameters<Operator['run']>[2]): Promise<string> =>
    addressOf(await user.run(host, 'red', more));
  const resolve = async (host: Host, name: string): Promise<string> =>
    (await user.on(host, ({ services }) => services.resolve('red', name, 'subnet')))!.join();
  return { user, hosts: [a, ...others], run, resolve };
}

await t.test('the first container of a host gets no virtual IP of a full subnet', async (test) => {
  const { user, hosts, run, resolve } = await cluster(test);
  const [a, b] = hosts as [Host, Host];
  const names = Array.from({ length: BLOCK.length - 1 }, (_, index) => `s${index}`);
  const resolveAll = async (): Promise<string[]> => Array.fromAsync(names, (name) => resolve(b, name));
  for (const service of names) await run(b, { service });
  for (let count = names.length; count < OUTSIDE_BLOCK; count++) await run(b);
  await user.wait(12);

  const before = await resolveAll();
  test.strictSame([await run(a), ...before].sort(), BLOCK, 'it gets the last free address');
  await test.rejects(run(a), /no address/);
  test.strictSame(await resolveAll(), before);
});

await t.test('a container gets a virtual IP that it asks for, and the service moves', async (test) => {
  const { user, hosts, run, resolve } = await cluster(test, ['b', 'c']);
  const [, b, c] = hosts as [Host, Host, Host];
  await run(b, { service: 'web' });
  await user.wait(12);

  for (const host of [c, b]) {
    const ip = await resolve(b, 'web');
    test.equal(await run(host, { ips: [ip] }), ip);
    await user.wait(12);
    const moved = await resolve(b, 'web');
    test.ok(moved !== ip && BLOCK.includes(moved), moved);
    test.equal(await resolve(c, 'web'), moved);
  }
});

await t.test('containers fill a subnet without services, and later services are reported', async (test) => {
  const { user, hosts, run, resolve } = await cluster(test);
  const [a, b] = hosts as [Host, Host];
  const ips: string[] = [];
  for (let count = 1; count < OUTSIDE_BLOCK + BLOCK.length; count++) ips.push(await run(hosts[count % 2]!));
  const backend = await run(b, { service: 'web' });
  await user.wait(12);

  test.equal(new Set([...ips, backend]).size, OUTSIDE_BLOCK + BLOCK.length);
  test.equal(await resolve(a, 'web'), backend);
  test.match(await user.doctor(a), 'because no address is free in 10.60.0.16/29: "web"');
});

await t.test('a late host holds a former service, although the first hosts only read', async (test) => {
  const { user, hosts, run, resolve } = await cluster(test, ['b', 'c', 'd']);
  const [a, , c, d] = hosts as [Host, Host, Host, Host];
  await run(c, { aliases: ['web'] });
  await run(c, { aliases: ['web'] });
  // All hosts read the records of a network with a mesh port.
  const ports = [{ protocol: 'tcp', hostPort: 8_000, port: 80 } as const];
  await user.ask(a, portsApi.publish, { network: 'red', ports }, 'web');
  await user.wait(12);
  const ip = await resolve(c, 'web');

  const [first] = await user.ask(c, attachmentsApi.list);
  await user.ask(c, attachmentsApi.remove, undefined, first!.id);
  await user.wait(12);
  await run(d);
  await user.wait(12);
  const { networks, services } = d.daemon!;
  test.equal(services.nameOf(networks.open.joined.vniOf('red')!, ip), 'web');
});
