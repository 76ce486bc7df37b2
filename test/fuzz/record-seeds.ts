/** Builds a valid record of each table with a codec, and the messages that no simple exchange contains. */
import { encodeText, fromHex } from '../../proto/bytes.ts';
import { encodeAsk, encodeRefuse } from '../../proto/ipam/ask.ts';
import { encodeOperation } from '../../proto/keyring/operation.ts';
import { encodeNames } from '../../proto/policy/names-record.ts';
import type { LogName } from '../../proto/signing.ts';
import { TABLE } from '../../proto/state/interface.ts';
import { aliasKey, encodeAliases } from '../../proto/state/values/aliases.ts';
import { encodeEndpoint } from '../../proto/state/values/endpoint.ts';
import { encodeInterest, interestKey } from '../../proto/state/values/interest.ts';
import { macKey } from '../../proto/state/values/mac.ts';
import { encodeGone } from '../../proto/state/values/network-gone.ts';
import { encodePublicAddresses } from '../../proto/state/values/public-addresses.ts';
import { encodeServicePort, servicePortKey } from '../../proto/state/values/service-port.ts';
import { encodeVtep } from '../../proto/state/values/vtep.ts';
import { encodeDepartures } from '../../proto/state/wire/departures.ts';
import {
  SYNC_FLAG,
  encodeBusy,
  encodeHeads,
  encodeOutdated,
  encodePull,
  encodeSync,
  encodeTree,
} from '../../proto/state/wire/messages.ts';
import { EXPLAIN, encodeRpc } from '../../proto/state/wire/rpc.ts';
import { TREE_FANOUT } from '../../proto/state/wire/tree-wire.ts';
import type { TreePart } from '../../proto/state/wire/tree-wire.ts';
import type { ScriptedRecord } from './record-step.ts';

const ID = 'ab'.repeat(16);

/** The records of a host with one container. All hosts use the same service name, and claim one address. */
export function hostRecords(name: string, host: number, vni: number): ScriptedRecord[] {
  const mac = 0x0200_0000_0000 + host;
  const ips = [`10.60.0.${host}`, '10.60.0.100', `fd00::${host}`];
  const endpoint = encodeEndpoint({
    mobility: 0,
    flags: 0,
    name: `web${host}`,
    ips,
    claims: ips.map(() => ({ sinceMs: host, isAssigned: true })),
    aliases: ['web'],
    aliasRecords: 1,
    ports: [{ protocol: 6, hostPort: 80, port: 80, count: 1, hostIp: '192.0.2.1' }],
    role: { health: 'healthy', isRoundRobin: false, isLabelled: true, sinceMs: host },
    digest: ID,
  });
  const interest = encodeInterest({ id: ID, isAttached: false, endpoints: 1, names: ['web'] });
  const names = encodeNames({
    container: 'web',
    compose: 'web',
    project: 'shop',
    groups: ['a'],
    pod: ['p'],
  })!;

  return [
    {
      scope: 0,
      table: TABLE.vtep,
      key: encodeText(name),
      value: encodeVtep({ ip: `192.0.2.${host}`, port: 4789 }),
    },
    { scope: 0, table: TABLE.interest, key: interestKey(vni), value: interest },
    { scope: vni, table: TABLE.endpoint, key: macKey(mac), value: endpoint },
    { scope: vni, table: TABLE.aliases, key: aliasKey(mac, 0), value: encodeAliases(['www'])[0]! },
    { scope: vni, table: TABLE.policyNames, key: macKey(mac), value: names },
  ];
}

export function otherRecords(): ScriptedRecord[] {
  const key = fromHex(ID);
  return [
    { table: TABLE.publicAddresses, key, value: encodePublicAddresses(['203.0.113.2', '2001:db8::2']) },
    { table: TABLE.networkGone, key, value: encodeGone({ atMs: 1, name: 'red', by: 'a' }) },
    {
      table: TABLE.keyring,
      key,
      value: encodeOperation({ action: 'use', isRotated: false, stamp: 1, wraps: [] }),
    },
    {
      table: TABLE.service,
      key: servicePortKey({ network: ID, protocol: 6, hostPort: 80 }),
      value: encodeServicePort({ isClosed: false, atMs: 1, port: 80, name: 'web', by: 'a' }),
    },
  ].map((record) => ({ ...record, scope: 0 }));
}

/** Each list is one conversation about a log. Digests and hashes differ from those of the receiver. */
export function requestsAbout(log: LogName): Uint8Array[][] {
  const { scope, owner, epoch } = log;
  const line = { owner, epoch, have: 1, floor: 0, count: 1, digest: 1n };
  const record = { table: TABLE.endpoint, key: macKey(0x0200_0000_0001) };
  const tree = (part: TreePart): Uint8Array => encodeTree({ ...log, id: 1, part });
  const sums = (level: number): Uint8Array =>
    tree({ level, nodes: [{ index: 0, hashes: Array.from({ length: TREE_FANOUT }, () => 1n) }] });

  return [
    [encodeHeads([{ ...log, head: 9 }])],
    [encodePull(log, 0)],
    [encodeSync({ id: 1, scope, flags: 0, lines: [line] })],
    [encodeSync({ id: 1, scope, flags: SYNC_FLAG.answer, lines: [line] })],
    [encodeSync({ id: 1, scope, flags: SYNC_FLAG.sums, lines: [], sums: [1n, 2n] })],
    [encodeSync({ id: 1, scope, flags: SYNC_FLAG.some, lines: [line], some: { of: 2, buckets: [0] } })],
    [sums(0), sums(2), tree({ ids: [record] })],
    [sums(0), tree({ leaves: [{ leaf: 0, entries: [{ ...record, seq: 1, hash: 1 }] }] })],
  ];
}

/** Includes the messages of other features. */
export function otherMessages(owner: string, epoch: bigint): Uint8Array[] {
  const pool = fromHex(`${ID}04`);
  return [
    encodeBusy(1, 100),
    encodeOutdated(epoch + 1n),
    encodeDepartures({ kind: 'query', runs: [{ name: owner, epoch }] }),
    encodeAsk({ kind: 'ask', pool, session: 1, incarnation: 1, address: 1n, bits: 4 }, 4),
    encodeRefuse({ kind: 'refuse', pool, session: 1, reason: 'not-mine' }),
    encodeRpc(EXPLAIN, { type: 'request', id: 1, text: '{}' }),
  ];
}
