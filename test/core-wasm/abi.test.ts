/** The ABI: what the binary imports and exports, and that the layout's regions do not touch each other. */
import fs, { readFileSync } from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import t from 'tap';
import {
  ABI_HASH,
  COMMAND_RING,
  COMMAND_SIZE,
  COMMAND_SLOTS,
  COUNTER_BASE,
  DROP_BASE,
  EVENT_RING,
  EVENT_SIZE,
  EVENT_SLOTS,
  FDB_BASE,
  FDB_ENTRY_SIZE,
  FDB_LIMIT,
  FDB_SLOTS,
  LAYOUT_END,
  NEIGHBOUR_BASE,
  NEIGHBOUR_SIZE,
  NEIGHBOUR_SLOTS,
  OUT_MAX,
  OUT_RECORD_SIZE,
  OUT_TABLE,
  PEER_BASE,
  PEER_MAX,
  PEER_SIZE,
  RX_CONTROL_BASE,
  RX_CONTROL_SIZE,
  RX_DATA_BASE,
  RX_DATA_SIZE,
  RX_NAME_BASE,
  RX_NAME_SIZE,
  RX_TABLE,
  RX_VLEN,
  TAP_SLOTS,
  TAP_SLOT_BASE,
  TAP_SLOT_SIZE,
  TX_ARENA_BASE,
  TX_ARENA_SIZE,
  TX_MESSAGES,
  TX_SLACK,
  TX_SOCKETS,
} from '../../agent/datapath/dataplane/shared/core-abi.ts';
import {
  checkInterface,
  compileCore,
  createCoreMemory,
  loadCore,
  readDrops,
} from '../../agent/datapath/dataplane/shared/core.ts';
import { PROGRAM_ROOT, builtUrl } from '../../agent/platform/base/program-root.ts';
import { Harness } from '../model/harness.ts';

void t.test('core-abi.ts is current', async (sub) => {
  const path = 'agent/datapath/dataplane/shared/core-abi.ts';
  const generated = readFileSync(builtUrl('build/core-wasm/core-abi.txt'), 'utf8');
  const isCurrent = readFileSync(new URL(path, PROGRAM_ROOT), 'utf8') === generated;
  sub.ok(isCurrent, isCurrent ? path : `${path} is stale: run "npm run abi" and commit the result`);
});

void t.test('a core with another interface is refused', async (sub) => {
  const binary = readFileSync(builtUrl('build/core-wasm/core.wasm'));
  sub.doesNotThrow(() => checkInterface(new WebAssembly.Module(binary)));

  const hashAt = binary.lastIndexOf(ABI_HASH);
  binary.write('x', hashAt);
  sub.throws(() => checkInterface(new WebAssembly.Module(binary)), /does not match/, 'another hash');
  binary.write('x', hashAt - 1);
  sub.throws(() => checkInterface(new WebAssembly.Module(binary)), /does not match/, 'no hash');
});

void t.test('a process keeps its core after an upgrade has replaced the file', async (sub) => {
  loadCore();
  const restore = sub.capture(fs, 'readFileSync', () => Buffer.from('another core')).restore;
  syncBuiltinESMExports();
  sub.teardown(() => {
    restore();
    syncBuiltinESMExports();
  });
  sub.doesNotThrow(() => loadCore());
});

for (const build of ['release', 'debug'] as const) {
  void t.test(`${build}: imports its memory and nothing else`, async (sub) => {
    sub.same(WebAssembly.Module.imports(compileCore(build)), [
      { module: 'env', name: 'memory', kind: 'memory' },
    ]);
  });

  void t.test(`${build}: no frame is dropped for no reason`, async (sub) => {
    sub.notOk('none' in readDrops(loadCore({ build })));
  });

  void t.test(`${build}: the regions the host reads and writes lie apart, in order, aligned`, async (sub) => {
    const h = new Harness(build);
    const regions: [string, number, number][] = [
      ['counters', COUNTER_BASE, 256 * 8],
      ['drops', DROP_BASE, 256 * 8],
      ['commands', COMMAND_RING, COMMAND_SLOTS * COMMAND_SIZE],
      ['events', EVENT_RING, EVENT_SLOTS * EVENT_SIZE],
      ['peers', PEER_BASE, PEER_MAX * PEER_SIZE],
      ['fdb', FDB_BASE, FDB_SLOTS * FDB_ENTRY_SIZE],
      ['neighbours', NEIGHBOUR_BASE, NEIGHBOUR_SLOTS * NEIGHBOUR_SIZE],
      ['tap slots', TAP_SLOT_BASE, TAP_SLOTS * TAP_SLOT_SIZE],
      ['rx table', RX_TABLE, RX_VLEN * 64],
      ['rx names', RX_NAME_BASE, RX_VLEN * RX_NAME_SIZE],
      ['rx control', RX_CONTROL_BASE, RX_VLEN * RX_CONTROL_SIZE],
      ['rx data', RX_DATA_BASE, RX_VLEN * RX_DATA_SIZE],
      ['tx tables', h.core.exports.txTable(0), TX_SOCKETS * TX_MESSAGES * 128],
      ['arenas', TX_ARENA_BASE, TX_SOCKETS * (TX_ARENA_SIZE + TX_SLACK)],
      ['out', OUT_TABLE, OUT_MAX * OUT_RECORD_SIZE],
    ];
    let end = 4096;
    for (const [name, start, size] of regions) {
      sub.ok(start >= end, `${name} begins behind what came before`);
      sub.equal(start % 8, 0, `${name} is aligned`);
      end = start + size;
    }
    sub.ok(LAYOUT_END >= end && LAYOUT_END <= h.core.memory.buffer.byteLength);
    sub.ok(TAP_SLOT_SIZE >= 12 + 14 + 4 + 65535);
    sub.ok(FDB_LIMIT >= 1_000_000, 'a million entries at half load');
  });

  void t.test(`${build}: a second instance over the memory reads, and disturbs nothing`, async (sub) => {
    const memory = createCoreMemory();
    const h = new Harness(build, memory);
    h.network(1, 4096);
    h.peer(1, '192.0.2.1');
    const address = Uint8Array.of(2, 0, 0, 0, 0, 9);
    h.fdb(1, address, 1);
    const before = h.core.bytes.slice(4096, FDB_BASE);
    const auditor = loadCore({ build, memory, attach: true });
    sub.equal(auditor.exports.fdbCount(), 1);
    sub.not(auditor.exports.fdbFind(1, 0x0200, 9), 0);
    sub.equal(auditor.exports.fdbFind(1, 0x0200, 8), 0);
    sub.equal(auditor.exports.fdbFind(2, 0x0200, 9), 0);
    sub.equal(Buffer.compare(before, h.core.bytes.slice(4096, FDB_BASE)), 0);
  });

  void t.test(`${build}: pointers are written for the process, not for the memory`, async (sub) => {
    const base = 0x7f00_1234_5000;
    const core = loadCore({ build, addressOf: () => base });
    const iov = Number(core.view.getBigUint64(RX_TABLE + 16, true)) - base;
    sub.equal(Number(core.view.getBigUint64(iov, true)), base + RX_DATA_BASE);
    sub.equal(core.view.getBigUint64(iov + 8, true), 65536n);
  });
}
