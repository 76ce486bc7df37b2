/**
 * Keeps the nftables table `inet overlayd` in the kernel. The table outlives the daemon, and every change to
 * it is atomic.
 *
 * It is a separate table because nftables sets match thousands of hosts in constant time, and because a drop
 * in it applies even if Docker, ufw or firewalld accept the packet in their tables.
 */
import { viewOf } from '../../../../proto/bytes.ts';
import { bytesToIp, ipToBytes } from '../../../../proto/address.ts';
import { textOf } from '../../../platform/io/netlink/netlink.ts';
import {
  KEY_TYPES,
  keyChanges,
  newChain,
  newSet,
  tableRemoval,
} from '../../../platform/io/netfilter/nft-rules.ts';
import type { NewChain, SetKey } from '../../../platform/io/netfilter/nft-rules.ts';
import {
  NFT_NAME_BYTES,
  nftChange,
  nftCommit,
  nftGeneration,
  nftName,
  nftSetKeys,
  nftStructure,
} from '../../../platform/io/netfilter/nft-ruleset.ts';
import type { NftTable } from '../../../platform/io/netfilter/nft-ruleset.ts';
import { portKey } from './cluster-ports.ts';
import type { PortKey } from './cluster-ports.ts';
import { isolationChains } from './rules.ts';
import type { RuleFacts, SetName } from './rules.ts';

export type Elements = Readonly<Record<SetName, ReadonlySet<string>>>;

interface SetType extends SetKey {
  readonly encode: (element: string) => Uint8Array;
  readonly decode: (key: Uint8Array) => string;
}

const TABLE: NftTable = { family: 'inet', table: 'overlayd' };

const NAMES: SetType = {
  type: KEY_TYPES.interfaceName,
  length: NFT_NAME_BYTES,
  encode: nftName,
  decode: textOf,
};
const SETS: Readonly<Record<SetName, SetType>> = {
  overlay_interfaces: NAMES,
  other_bridges: NAMES,
  cluster_ports4: portsType(KEY_TYPES.ipv4, 4),
  cluster_ports6: portsType(KEY_TYPES.ipv6, 16),
};
const SET_NAMES = Object.keys(SETS) as SetName[];

interface Written {
  readonly facts: string;
  /** Identifies the chains and rules as they were written. */
  readonly structure: string;
  readonly elements: Elements;
  /** The generation of the rule set at which the table was known to be complete. */
  readonly generation: number | undefined;
}

export class IsolationTable {
  readonly #onRepair: (() => void) | undefined;
  #written: Written | undefined;

  /** `onRepair` is called when a sync has undone the change of another program. */
  constructor(onRepair?: () => void) {
    this.#onRepair = onRepair;
  }

  /** Reads from the kernel which ports of other hosts the table blocks. */
  closedPorts(): PortKey[] {
    return [...readSet('cluster_ports4'), ...readSet('cluster_ports6')];
  }

  /**
   * Updates the set elements, or rewrites the whole table if its rules differ. Returns true after a rewrite.
   * Throws OverlaydError.
   */
  sync(facts: RuleFacts, elements: Elements): boolean {
    const generation = nftGeneration();
    const actual = this.#intactElements(JSON.stringify(facts), generation);
    const changes = [
      ...(actual === undefined ? [...tableRemoval(TABLE), ...creation(isolationChains(facts))] : []),
      ...SET_NAMES.flatMap((set) => elementChanges(set, actual?.[set] ?? new Set(), elements[set])),
    ];
    const kept = actual === undefined ? undefined : this.#written?.structure;
    const isDamaged =
      this.#written?.facts === JSON.stringify(facts) && !isSame(actual, this.#written.elements);
    this.#written = undefined;
    nftCommit(changes);
    if (isDamaged) this.#onRepair?.();
    // A commit adds one to the generation, so any other value shows that another program has changed
    // something as well.
    const expected = generation === undefined ? undefined : generation + Number(changes.length > 0);
    this.#written = {
      facts: JSON.stringify(facts),
      structure: kept ?? nftStructure(TABLE),
      elements,
      generation: expected,
    };
    return actual === undefined;
  }

  /** Throws OverlaydError. */
  remove(): void {
    this.#written = undefined;
    if (nftSetKeys(TABLE, 'other_bridges') !== undefined) nftCommit(tableRemoval(TABLE));
  }

  /**
   * Returns the elements of the table's nftables sets, or undefined if its chains or rules differ and must be
   * rewritten.
   */
  #intactElements(facts: string, generation: number | undefined): Elements | undefined {
    const written = this.#written;
    if (written?.facts !== facts) return undefined;
    if (generation !== undefined && generation === written.generation) return written.elements;
    if (written.structure === '' || nftStructure(TABLE) !== written.structure) return undefined;
    return Object.fromEntries(SET_NAMES.map((set) => [set, readSet(set)])) as Record<SetName, Set<string>>;
  }
}

function isSame(actual: Elements | undefined, written: Elements): boolean {
  if (actual === undefined || actual === written) return actual === written;
  return SET_NAMES.every(
    (set) =>
      actual[set].size === written[set].size && [...actual[set]].every((each) => written[set].has(each)),
  );
}

function readSet(set: SetName): Set<string> {
  const { length, decode } = SETS[set];
  return new Set(nftSetKeys(TABLE, set)?.flatMap((key) => (key.length === length ? decode(key) : [])));
}

function creation(chains: readonly NewChain[]): Uint8Array[] {
  const sets = SET_NAMES.map((set, id) => newSet(TABLE, set, id, SETS[set]));
  return [nftChange('newTable', TABLE), ...sets, ...chains.flatMap((chain) => newChain(TABLE, chain))];
}

function elementChanges(
  set: SetName,
  actual: ReadonlySet<string>,
  desired: ReadonlySet<string>,
): Uint8Array[] {
  const changes = (kind: 'newElements' | 'deleteElements', elements: readonly string[]): Uint8Array[] =>
    keyChanges(kind, TABLE, set, elements.map(SETS[set].encode));
  const gone = [...actual].filter((element) => !desired.has(element));
  const added = [...desired].filter((element) => !actual.has(element));
  return [...changes('deleteElements', gone), ...changes('newElements', added)];
}

/**
 * The type of an nftables set whose key concatenates an address, a protocol and a port. Each part is padded
 * to four bytes.
 */
function portsType(addressType: number, addressBytes: number): SetType {
  return {
    type: (addressType << 12) | (KEY_TYPES.protocol << 6) | KEY_TYPES.port,
    length: addressBytes + 8,
    encode: (element) => {
      const [ip = '', protocol, port] = element.split(' ');
      const key = Buffer.concat([ipToBytes(ip) ?? new Uint8Array()], addressBytes + 8);
      key.writeUInt8(Number(protocol), addressBytes);
      key.writeUInt16BE(Number(port), addressBytes + 4);
      return key;
    },
    decode: (key) =>
      portKey(
        bytesToIp(key.subarray(0, addressBytes)) ?? '',
        key[addressBytes]!,
        viewOf(key).getUint16(addressBytes + 4),
      ),
  };
}
