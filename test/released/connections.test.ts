/** The connections in a released connection file continue after an upgrade. fixtures/README.md lists them. */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { brotliDecompressSync } from 'node:zlib';
import t from 'tap';
import { OP_PORT_DEL, STATE_BOOT_SECONDS } from '../../agent/datapath/dataplane/shared/core-abi.ts';
import { ConnectionFile } from '../../agent/datapath/dataplane/shared/connection-file.ts';
import { addressOf } from '../../agent/platform/io/libc.ts';
import {
  FORMER_VIP,
  NEIGHBOUR,
  OTHER_HOST,
  REMOTES,
  UDP,
  VNI,
  answers,
  asks,
  endsOf,
  putMember,
  putService,
  sent,
  served,
  shown,
} from '../model/balanced.ts';
import type { Version } from '../model/balanced.ts';
import { ACK, MAC_B, tcp, udp, vnet } from '../model/frame.ts';
import type { TcpSpec } from '../model/frame.ts';
import { vxlan } from '../model/harness.ts';
import { NET, only } from '../model/router.ts';
import { samplePath } from './samples.ts';

const BOOT_ID_AT = 24;

void t.test('the connection file of 44cb0b2', async (sub) => {
  const path = join(sub.testdir(), 'overlayd.flows');
  const bytes = brotliDecompressSync(readFileSync(samplePath('44cb0b2', 'overlayd.flows.br')));
  bytes.write(
    readFileSync('/proc/sys/kernel/random/boot_id', 'latin1').replaceAll('-', ''),
    BOOT_ID_AT,
    'hex',
  );
  writeFileSync(path, bytes, { mode: 0o600 });
  // The service has no backends, so only the file can tell where a packet belongs.
  const h = served(4, []);
  const file = new ConnectionFile(path);
  file.map(h.core, addressOf(h.core.bytes));
  file.close();
  h.core.view.setUint32(STATE_BOOT_SECONDS, 0, true);

  const continues = (
    version: Version,
    build: typeof tcp | typeof udp,
    fields: Partial<TcpSpec> = {},
  ): void => {
    h.tap(0, vnet(), build(asks(version, { flags: ACK, destination: FORMER_VIP[version], ...fields })).frame);
    const there = sent(sub, h);
    sub.equal(endsOf(there).destination, shown(REMOTES[version][0]));
    const reply = answers(version, there, { flags: ACK, sourcePort: endsOf(there).destinationPort });
    h.tunnel(OTHER_HOST, vxlan(VNI, build(reply).frame));
    sub.equal(endsOf(only(sub, h).frame).source, shown(FORMER_VIP[version]));
    h.reset();
  };
  h.command({ op: OP_PORT_DEL, port: 0 });
  h.port(0, NET);
  continues(4, tcp);
  continues(6, tcp);
  for (let port = 1000; port < 1012; port++) continues(4, udp, { sourcePort: 6000, destinationPort: port });
  const ends = { source: NEIGHBOUR[4], destination: '198.51.100.9', sourcePort: 80, destinationPort: 5000 };
  h.tap(1, vnet(), tcp(asks(4, { ...ends, from: MAC_B, flags: ACK })).frame);
  sub.equal(endsOf(sent(sub, h)).destination, ends.destination, 'a reply returns via its ingress host');

  putService(h, { service: 1, address: FORMER_VIP[4], protocol: UDP });
  putMember(h, 0, REMOTES[4][0], { service: 1 });
  for (let port = 1000; port < 1040; port++) continues(4, udp, { sourcePort: 6000, destinationPort: port });
  sub.equal(h.counter('balanced'), 28, 'the socket adds connections beside its old ones');
});
