/**
 * The nftables table `inet overlayd`, which outlives the daemon.
 *
 * It is a separate table because nftables sets match thousands of hosts in constant time, and because a drop
 * in it applies even if Docker, ufw or firewalld accept the packet in their tables.
 */
import { viewOf } from '../../../../proto/bytes.ts';
import { bytesToIp, ipToBytes } from '../../../../proto/address.ts';
import { TableKeeper } from '../../../platform/io/netfilter/nft-keeper.ts';
import type { KeptSet, TableContent } from '../../../platform/io/netfilter/nft-keeper.ts';
import { ADDRESS_KEYS, KEY_TYPES } from '../../../platform/io/netfilter/nft-rules.ts';
import type { SetKey } from '../../../platform/io/netfilter/nft-rules.ts';
import { NFT_NAME_BYTES, nftElements, nftName } from '../../../platform/io/netfilter/nft-ruleset.ts';
import type { NftTable } from '../../../platform/io/netfilter/nft-ruleset.ts';
import { portKey } from './cluster-ports.ts';
import type { PortKey } from './cluster-ports.ts';
import { isolationChains } from './rules.ts';
import type { RuleFacts, SetName } from './rules.ts';

export type Elements = Readonly<Record<SetName, ReadonlySet<string>>>;

const TABLE: NftTable = { family: 'inet', table: 'overlayd' };

type SetType = Pick<KeptSet, 'key' | 'encode'>;

const NAMES: SetType = {
  key: { type: KEY_TYPES.interfaceName, length: NFT_NAME_BYTES },
  encode: (name) => [nftName(name)],
};
const SETS: Readonly<Record<SetName, SetType>> = {
  overlay_interfaces: NAMES,
  other_bridges: NAMES,
  cluster_ports4: portsType(ADDRESS_KEYS[4]),
  cluster_ports6: portsType(ADDRESS_KEYS[6]),
};

export function isolationTable(): TableKeeper {
  return new TableKeeper(TABLE, 'persistent');
}

export function isolationContent(facts: RuleFacts, elements: Elements): TableContent {
  const names = Object.keys(SETS) as SetName[];
  const sets = names.map((name) => ({ name, ...SETS[name], elements: elements[name] }));
  return { sets, facts, chains: () => isolationChains(facts) };
}

/** Reads from the kernel which ports of other hosts the table blocks. */
export function closedPorts(): PortKey[] {
  return ([4, 6] as const).flatMap((family) => {
    const { length } = ADDRESS_KEYS[family];
    return (nftElements(TABLE, `cluster_ports${family}`) ?? [])
      .filter(([key]) => key.length === length + 8)
      .map(([key]) =>
        portKey(bytesToIp(key.subarray(0, length)) ?? '', key[length]!, viewOf(key).getUint16(length + 4)),
      );
  });
}

/**
 * The type of an nftables set whose key concatenates an address, a protocol and a port. Each part is padded
 * to four bytes.
 */
function portsType({ type, length }: SetKey): SetType {
  return {
    key: { type: (type << 12) | (KEY_TYPES.protocol << 6) | KEY_TYPES.port, length: length + 8 },
    encode: (element) => {
      const [ip = '', protocol, port] = element.split(' ');
      const key = Buffer.concat([ipToBytes(ip) ?? new Uint8Array()], length + 8);
      key.writeUInt8(Number(protocol), length);
      key.writeUInt16BE(Number(port), length + 4);
      return [key];
    },
  };
}
