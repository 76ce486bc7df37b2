import t from 'tap';
import { Payload } from '../../bench/bursts/payload.ts';
import type { Faults } from '../../bench/bursts/payload.ts';
import { countTunnelDatagrams } from '../../bench/bursts/underlay.ts';

const BYTES = 64;
const NONE: Faults = { lost: 0, reordered: 0, changed: 0 };

/** Sends four datagrams, and checks the reads that `deliver` makes of them. */
function faultsAfter(deliver: (datagram: (sequence: number) => Buffer) => Buffer[]): Faults {
  const memory = new Uint8Array(4 * BYTES);
  const payload = new Payload(memory, BYTES);
  const reads = deliver((sequence) => Buffer.from(memory.subarray(sequence * BYTES, (sequence + 1) * BYTES)));
  for (const read of reads) payload.check(read);
  return payload.faults();
}

function capturedFrame(protocol: number, gsoSize: number, payloadBytes: number): Uint8Array {
  const frame = Buffer.alloc(52 + payloadBytes);
  frame.writeUInt16LE(gsoSize, 4);
  frame[33] = protocol;
  return frame;
}

void t.test('a complete burst has no faults, also if GRO has joined its datagrams', async (test) => {
  test.same(
    faultsAfter((datagram) => [0, 1, 2, 3].map(datagram)),
    NONE,
  );
  test.same(
    faultsAfter((datagram) => [Buffer.concat([0, 1, 2].map(datagram)), datagram(3)]),
    NONE,
  );
});

void t.test('lost, late and duplicated datagrams are faults', async (test) => {
  test.same(
    faultsAfter((datagram) => [0, 1, 3].map(datagram)),
    { ...NONE, lost: 1 },
  );
  test.same(
    faultsAfter((datagram) => [0, 2, 1, 3].map(datagram)),
    { ...NONE, reordered: 1 },
  );
  test.same(
    faultsAfter((datagram) => [0, 1, 1, 3].map(datagram)),
    { ...NONE, lost: 1, reordered: 1 },
  );
});

void t.test('a datagram with another content, sequence number or length counts as changed', async (test) => {
  const changes: Record<string, (datagram: Buffer) => Buffer> = {
    content: (datagram) => datagram.fill(datagram.at(-1)! ^ 1, BYTES - 1),
    'sequence number': (datagram) => datagram.fill(0xff, 0, 4),
    length: (datagram) => datagram.subarray(0, 2),
  };
  for (const [name, change] of Object.entries(changes)) {
    const faults = faultsAfter((datagram) => [datagram(0), change(datagram(1)), datagram(2), datagram(3)]);
    test.same(faults, { ...NONE, lost: 1, changed: 1 }, name);
  }
});

void t.test('the capture counts only the UDP segments that have the size of the burst', async (test) => {
  const [tcp, udp] = [6, 17];
  test.equal(countTunnelDatagrams(capturedFrame(udp, 0, 138), BYTES), 1);
  test.equal(countTunnelDatagrams(capturedFrame(udp, 138, 3 * 138 + 32), BYTES), 3, 'with a keepalive last');
  test.equal(countTunnelDatagrams(capturedFrame(udp, 0, 32), BYTES), 0, 'a keepalive');
  test.equal(countTunnelDatagrams(capturedFrame(udp, 0, 1_472), BYTES), 0, 'a path probe');
  test.equal(countTunnelDatagrams(capturedFrame(tcp, 0, 138), BYTES), 0);
});
