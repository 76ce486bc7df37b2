/** Aliases that do not fit the endpoint record, between replicas. */
import t from 'tap';
import { endpointName } from '../../../proto/names/endpoint-addresses.ts';
import { TABLE } from '../../../proto/state/interface.ts';
import { ALIASES_MAX, aliasKey, encodeAliases, limitAliases } from '../../../proto/state/values/aliases.ts';
import { decodeEndpoint, encodeEndpoint, fittingAliases } from '../../../proto/state/values/endpoint.ts';
import { macKey, macKeyHex } from '../../../proto/state/values/mac.ts';
import { EndpointAnnouncer } from '../../../proto/view/endpoints.ts';
import { ForwardingView } from '../../../proto/view/forwarding.ts';
import { testSeed } from '../../seed.ts';
import { Cluster } from '../state/cluster.ts';
import { FakeSource } from './fake-source.ts';

const VNI = 4096;
const MAC = 0x02_00_00_00_00_01;
const IP = '10.0.0.2';
const NETWORK = { network: 0, vni: VNI, suppress: true, encrypted: false };
const sites = (count: number): string[] =>
  Array.from({ length: count }, (_, i) => `www.site-${i}.example.com`);
const LONGEST = sites(ALIASES_MAX).map((site) => site.padStart(253, 'subdomain.'));

void t.test('all aliases reach another host, and are removed with their endpoint', async (test) => {
  const cluster = new Cluster(testSeed(3));
  const owner = 'a'.repeat(255);
  const [writer, reader] = [cluster.start(owner, [VNI]), cluster.start('b', [VNI])];
  const view = new ForwardingView({ self: 'b', maxPayload: 1_450 }, reader);
  view.setNetworks(0, [NETWORK]);
  const ownView = new ForwardingView({ self: owner, maxPayload: 1_450 }, writer);
  const announcer = new EndpointAnnouncer({ self: owner, wall: () => 1, view: ownView }, writer);
  const settle = (): void => {
    cluster.run(2_000);
    for (let c = reader.pollChange(); c !== undefined; c = reader.pollChange())
      view.handleChange(cluster.now, c);
  };
  const announce = (aliases: readonly string[], name = 'proxy'): string[] => {
    announcer.announce(cluster.now, VNI, MAC, { ips: [IP], name, aliases });
    settle();
    return (view.endpointWith(VNI, IP)?.aliases ?? []).toSorted();
  };
  const records = (): number => [...reader.records(VNI, TABLE.aliases)].length;
  cluster.meet();
  settle();

  test.strictSame(announce([...LONGEST, 'one-too-many']), LONGEST.toSorted());
  test.equal(view.named(VNI, LONGEST.at(-1)!).length, 1);
  test.strictSame(announce(sites(100)), sites(100).toSorted());
  test.equal(records(), 3, 'records that are no longer needed are deleted');
  test.strictSame(
    decodeEndpoint(reader.claims(VNI, TABLE.endpoint, macKeyHex(MAC))[0]!.value).aliases,
    fittingAliases(sites(100)),
    'the endpoint record has the aliases that released hosts can read',
  );
  const renamed = [...sites(99), 'www.other.example.com'];
  test.strictSame(announce(renamed), renamed.toSorted(), 'only an alias record changes');

  announce([LONGEST[0]!], LONGEST[0]);
  test.equal(
    endpointName(view.endpointWith(VNI, IP), IP),
    LONGEST[0],
    'a reverse lookup gives a long name whole',
  );
  announcer.withdraw(cluster.now, VNI, MAC);
  settle();
  test.equal(records(), 0);
  test.equal(announcer.counters().size, 0, 'nothing was refused');
});

void t.test('alias records of other owners, stale ones and malformed ones are ignored', async (test) => {
  const source = new FakeSource();
  const view = new ForwardingView({ self: 'a', maxPayload: 1_450 }, source);
  view.setNetworks(0, [NETWORK]);
  const put = (owner: string, index: number, value: Uint8Array): void =>
    view.handleChange(0, source.set(owner, VNI, TABLE.aliases, aliasKey(MAC, index), value));
  const claims = [{ sinceMs: 1, isAssigned: true }];
  const endpoint = {
    mobility: 0,
    ips: [IP],
    claims,
    flags: 0,
    name: 'c',
    aliases: ['inline'],
    aliasRecords: 3,
  };
  view.handleChange(0, source.set('b', VNI, TABLE.endpoint, macKey(MAC), encodeEndpoint(endpoint)));
  put('c', 0, encodeAliases(['of-another-owner'])[0]!);
  put('b', 1, Uint8Array.of(9, 200));
  put('b', 2, encodeAliases(['late'])[0]!);
  put('b', 3, encodeAliases(['of-an-earlier-run'])[0]!);
  test.strictSame(view.endpointWith(VNI, IP)?.aliases, ['inline', 'late']);
});

void t.test('duplicate, empty, overlong and excess aliases are left out', async (test) => {
  const tooLong = 'x'.repeat(254);
  test.strictSame(limitAliases(['Web', 'web', '', tooLong]), { kept: ['web'], omitted: [tooLong] });
  test.strictSame(limitAliases(sites(ALIASES_MAX + 1)).omitted, sites(ALIASES_MAX + 1).slice(-1));
});
