/** The values of records: golden bytes and round trips. */
import t from 'tap';
import { WireError, toHex } from '../../../../proto/bytes.ts';
import { NO_ROLE, decodeEndpoint, encodeEndpoint } from '../../../../proto/state/values/endpoint.ts';
import { decodeNetwork, encodeNetwork } from '../../../../proto/state/values/network.ts';
import { decodeVtep, encodeVtep } from '../../../../proto/state/values/vtep.ts';

void t.test(
  'values round-trip, ignore additions of later versions, and refuse malformed input',
  async (test) => {
    const cases: [Uint8Array, (bytes: Uint8Array) => unknown, object][] = [];
    const shortest = { mobility: 300, ips: ['10.42.0.2', 'fd00::2'], flags: 1, name: 'web' };
    const claims = [
      { sinceMs: 1_700_000_000_000, isAssigned: true },
      { sinceMs: 0, isAssigned: false },
    ];
    const nameless = { ...shortest, claims };
    const endpoint = { ...nameless, aliases: ['shop', 'db'] };
    const network = {
      name: 'blue',
      vni: 100,
      subnet: '10.0.0.0/8',
      gateway: '',
      mtu: 1_450,
      encrypted: true,
    };
    cases.push([encodeNetwork(network), decodeNetwork, network]);
    for (const ip of ['192.0.2.1', '2001:db8::1']) {
      cases.push([encodeVtep({ ip, port: 4789 }), decodeVtep, { ip, port: 4789 }]);
    }
    for (const [bytes, decode, value] of cases) {
      test.same(decode(bytes), value);
      test.same(decode(new Uint8Array([...bytes, 7])), value);
      for (let i = 0; i < bytes.length; i++) test.throws(() => decode(bytes.subarray(0, i)), WireError);
    }
    const first = encodeEndpoint(shortest);
    test.equal(toHex(first), 'ac0202040a2a000210fd0000000000000000000000000000020103776562');
    test.same(decodeEndpoint(first), shortest, 'the value may end after the name');
    const claimed = encodeEndpoint(nameless);
    test.equal(toHex(claimed), `${toHex(first)}81a0abfef96200`, 'the claims follow the name');
    test.same(decodeEndpoint(claimed), nameless);
    const whole = encodeEndpoint(endpoint);
    test.equal(toHex(whole), `${toHex(claimed)}020473686f70026462`);
    test.same(decodeEndpoint(whole), endpoint);

    const ports = [
      { protocol: 6, hostPort: 8080, port: 80, count: 1 },
      { protocol: 17, hostPort: 5000, port: 6000, count: 300, hostIp: '192.0.2.1' },
    ];
    const published = encodeEndpoint({ ...endpoint, ports });
    test.equal(toHex(published), `${toHex(whole)}0206903f500100118827f02eac0204c0000201`);
    test.same(decodeEndpoint(published), { ...endpoint, ports });
    const role = { health: 'draining', isRoundRobin: true, isLabelled: true, sinceMs: 300 } as const;
    const serving = encodeEndpoint({ ...endpoint, ports, role });
    test.equal(toHex(serving), `${toHex(published)}1cac02`);
    test.same(decodeEndpoint(serving), { ...endpoint, ports, role });
    const preferring = { ...endpoint, ports, role: { ...NO_ROLE, prefersSameHost: true } } as const;
    test.equal(toHex(encodeEndpoint(preferring)), `${toHex(published)}2000`);
    test.strictSame(decodeEndpoint(encodeEndpoint(preferring)), preferring);
    const withVip = { ...endpoint, ports, role: { ...NO_ROLE, wantsVip: true } } as const;
    test.equal(toHex(encodeEndpoint(withVip)), `${toHex(published)}4000`);
    test.strictSame(decodeEndpoint(encodeEndpoint(withVip)), withVip);
    const continued = { ...endpoint, ports, role, aliasRecords: 3 };
    test.equal(toHex(encodeEndpoint(continued)), `${toHex(serving)}03`);
    const started = { ...continued, startedMs: 300 };
    test.equal(toHex(encodeEndpoint(started)), `${toHex(serving)}03ac02`);
    for (const value of [started, { ...started, digest: 'ab'.repeat(16) }])
      test.same(decodeEndpoint(new Uint8Array([...encodeEndpoint(value), 7])), value);
    test.equal(decodeEndpoint(new Uint8Array([...published, 7, 0])).role?.health, 'running', 'a later state');
    test.same(encodeEndpoint({ ...endpoint, ports, role: NO_ROLE }), published, 'what goes without saying');
    test.throws(() => decodeEndpoint(serving.subarray(0, -1)), WireError);
    test.same(decodeEndpoint(encodeEndpoint({ ...nameless, ports })), { ...nameless, aliases: [], ports });
    for (let i = whole.length + 1; i < published.length; i++)
      test.throws(() => decodeEndpoint(published.subarray(0, i)), WireError);
    for (let i = 0; i < whole.length; i++) {
      if (i !== first.length && i !== claimed.length)
        test.throws(() => decodeEndpoint(whole.subarray(0, i)), WireError);
    }
    test.throws(() => encodeEndpoint({ ...endpoint, ips: ['nonsense'] }), RangeError);
    test.throws(() => encodeNetwork({ ...network, vni: 0 }), RangeError);
    test.throws(() => decodeVtep(new Uint8Array([5, 1, 2, 3, 4, 5, 1])), WireError);
    test.throws(
      () => decodeVtep(encodeVtep({ ip: '192.0.2.1', port: 0 })),
      WireError,
      'nothing can go there',
    );
  },
);
