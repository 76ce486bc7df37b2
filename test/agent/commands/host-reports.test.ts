/** How many hosts a change asks at once, and which of them count as having confirmed it. */
import { setImmediate as turn } from 'node:timers/promises';
import t from 'tap';
import type { Test } from 'tap';
import { SMALL_REQUESTS_AT_ONCE } from '../../../agent/cluster/gossip/ask-hosts.ts';
import type { MessageListener } from '../../../agent/cluster/gossip/gossip-node.ts';
import { HostReports } from '../../../agent/commands/host-reports.ts';
import type { HostReportsOptions } from '../../../agent/commands/host-reports.ts';
import { NetworkHosts } from '../../../agent/overlay/networks/definitions/network-hosts.ts';
import { POLICY_MODE, decodeRpc, encodeRpc } from '../../../proto/state/wire/rpc.ts';
import { recordingLog } from '../recording-log.ts';
import { directoryOf, localHost } from '../overlay/networks/local-host.ts';

/**
 * Host "a" with a network that these hosts use. The host "down" is down, "silent" never responds, and
 * "behind" does not know the network.
 */
async function start(test: Test, hosts: readonly string[]) {
  const { definitions } = await localHost(test, directoryOf(test));
  definitions.creation.create({ name: 'shop' });
  const requests = { open: 0, most: 0 };
  let listener: MessageListener;
  const send = (host: string, bytes: Uint8Array): void => {
    if (host === 'silent') return;
    requests.most = Math.max(requests.most, ++requests.open);
    const { id } = decodeRpc(POLICY_MODE, bytes);
    setImmediate(() => {
      requests.open--;
      const text = host === 'behind' ? '{}' : '{"mode":"off","encrypted":true}';
      listener.handle(host, encodeRpc(POLICY_MODE, { type: 'response', id, text }));
    });
  };
  const networkHosts = new NetworkHosts({
    self: 'a',
    definitions,
    state: { interested: () => [...hosts] },
    hosts: { names: () => ['a', ...hosts], capabilitiesOf: () => undefined },
  });
  const reports = new HostReports({
    self: 'a',
    definitions,
    networkHosts,
    gossip: {
      send,
      onMessages: (each: MessageListener) => (listener = each),
    },
    rules: { get: () => undefined },
    sharedTap: () => undefined,
    isUp: (host: string) => host !== 'down',
    canEncrypt: () => true,
    encryption: { obstacleTo: () => undefined },
    view: { participants: () => [] },
    awaitsUpdate: () => false,
    mayHostsReturn: () => false,
    applied: async () => undefined,
    log: recordingLog().log,
  } as unknown as HostReportsOptions);
  return { reports, shop: definitions.mustResolve('shop'), requests };
}

void t.test('a large cluster is asked a few hosts at a time', async (test) => {
  const hosts = Array.from({ length: 3 * SMALL_REQUESTS_AT_ONCE }, (_, index) => `h${index}`);
  const { reports, shop, requests } = await start(test, hosts);
  test.equal((await reports.collect(shop, hosts)).size, hosts.length);
  test.equal(await reports.isAgreed(shop), false);
  test.strictSame(await reports.confirm(shop, { hosts: 'users', field: 'mode', value: 'off' }), []);
  test.equal(requests.most, SMALL_REQUESTS_AT_ONCE);
});

void t.test('a host that is silent or down does not confirm that a network has no rules', async (test) => {
  const { reports, shop } = await start(test, ['b', 'down', 'silent']);
  const unconfirmed = reports.confirmRules(shop);
  await turn();
  // This ends the wait for the silent host.
  reports.close();
  test.strictSame(await unconfirmed, ['down', 'silent']);
});

void t.test('a new network has not arrived on a live host that is silent or lacks it', async (test) => {
  const { reports, shop } = await start(test, ['b', 'behind', 'down', 'silent']);
  const unconfirmed = reports.confirmArrival(shop);
  await turn();
  reports.close();
  test.strictSame(await unconfirmed, ['behind', 'silent']);
});
