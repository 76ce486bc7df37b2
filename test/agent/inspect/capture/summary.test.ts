/** Lines of `overlayd capture`: any bytes give one. */
import * as fc from 'fast-check';
import tap from 'tap';
import { summaryOf } from '../../../../agent/inspect/capture/cli.ts';
import { probeFrame } from '../../../../agent/inspect/explain/probe-packet.ts';
import { testSeed } from '../../../seed.ts';

void tap.test('frames in a few words', (t) => {
  const macs = { fromMac: 1, toMac: 2 };
  const ipv4 = { ...macs, from: '10.1.0.2', to: '10.1.0.3' };
  const ipv6 = { ...macs, from: 'fd00::2', to: 'fd00::3' };
  t.equal(summaryOf(probeFrame({ ...ipv4, protocol: 'tcp', port: 80 })), 'TCP 10.1.0.2:49152 > 10.1.0.3:80');
  t.equal(
    summaryOf(probeFrame({ ...ipv6, protocol: 'udp', port: 53 })),
    'UDP [fd00::2]:49152 > [fd00::3]:53',
  );
  t.equal(summaryOf(probeFrame({ ...ipv6, protocol: 'icmp', port: 0 })), 'ICMPv6 fd00::2 > fd00::3');
  t.equal(summaryOf(Uint8Array.of(1, 2, 3)), 'type 0x0000');
  t.end();
});

void tap.test('any bytes', async () => {
  const types = fc.constantFrom([8, 0], [8, 6], [0x86, 0xdd], [1, 2]);
  const property = fc.property(fc.uint8Array({ maxLength: 80 }), types, (bytes, type) => {
    const frame = bytes.slice();
    if (frame.length >= 14) frame.set(type, 12);
    return summaryOf(frame).length > 0;
  });
  await fc.assert(property, { seed: testSeed(7), numRuns: 2_000 });
});
