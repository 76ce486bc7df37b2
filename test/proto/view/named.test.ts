import t from 'tap';
import { endpointAddresses } from '../../../proto/names/endpoint-addresses.ts';
import { TABLE } from '../../../proto/state/interface.ts';
import {
  ENDPOINT_ALIASES_MAX,
  ENDPOINT_ALIASES_MAX_BYTES,
  encodeEndpoint,
  fittingAliases,
} from '../../../proto/state/values/endpoint.ts';
import type { EndpointValue } from '../../../proto/state/values/endpoint.ts';
import { macKey } from '../../../proto/state/values/mac.ts';
import { ForwardingView } from '../../../proto/view/forwarding.ts';
import { FakeSource } from './fake-source.ts';

const VNI = 100;
const given = { sinceMs: 1, isAssigned: true };
const seen = { sinceMs: 2, isAssigned: false };

function scene(): {
  say: (mac: number, value: Partial<EndpointValue> | undefined, held?: boolean) => void;
  find: (name: string) => readonly string[] | undefined;
} {
  const source = new FakeSource();
  const view = new ForwardingView({ self: 'a', maxPayload: 1_400 }, source);
  view.setNetworks(0, [{ vni: VNI, network: 0, suppress: true, encrypted: false }]);
  return {
    say(mac, value, held = false) {
      const endpoint = { mobility: 0, ips: [], flags: 0, name: '', ...value };
      const change =
        value === undefined
          ? source.unset('b', VNI, TABLE.endpoint, macKey(mac))
          : source.set('b', VNI, TABLE.endpoint, macKey(mac), encodeEndpoint(endpoint), held);
      view.handleChange(0, change);
    },
    find: (name) => endpointAddresses(view.named(VNI, name)),
  };
}

void t.test('names and aliases follow the endpoint records', async (test) => {
  const { say, find } = scene();
  say(1, { name: 'Web-1', ips: ['10.0.0.1'], claims: [given], aliases: ['web'] });
  say(2, { name: 'web-2', ips: ['10.0.0.2'], claims: [given], aliases: ['web'] });
  test.strictSame(find('web-1'), ['10.0.0.1'], 'in lower case');
  test.strictSame(find('web'), ['10.0.0.1', '10.0.0.2']);
  say(2, { name: 'other', ips: ['10.0.0.2'], claims: [given] });
  test.strictSame(find('web'), ['10.0.0.1']);
  test.equal(find('web-2'), undefined);
  say(1, undefined);
  test.equal(find('web'), undefined);
});

void t.test('a name resolves only to the addresses that Docker assigned', async (test) => {
  const { say, find } = scene();
  say(1, { name: 'db', ips: ['10.0.0.1', '10.0.0.9', 'fe80::1'], claims: [given, seen, given] });
  test.strictSame(find('db'), ['10.0.0.1'], 'no address that it took, none of its link alone');
  say(2, { name: 'db', ips: ['10.0.0.2'], claims: [given] }, true);
  test.strictSame(find('db'), ['10.0.0.1'], 'that of a dead host only if there is no other');
  say(1, undefined);
  test.strictSame(find('db'), ['10.0.0.2']);
});

void t.test('a record holds a bounded number of aliases', async (test) => {
  test.strictSame(fittingAliases(['Web', 'web', '', 'x'.repeat(65), 'db']), ['web', 'db']);
  const many = fittingAliases(Array.from({ length: 100 }, (_, i) => `a${i}`));
  test.equal(many.length, ENDPOINT_ALIASES_MAX);
  const long = fittingAliases(Array.from({ length: 20 }, (_, i) => `${i}`.padEnd(60, 'x')));
  test.ok(long.length > 0 && long.join(' ').length <= ENDPOINT_ALIASES_MAX_BYTES);
});
