/**
 * Stores this host's allocation in a pool and the addresses in use, in one file for each pool. It is written
 * before the change is announced.
 *
 * A damaged file is set aside. The host then starts without ranges, and regains the addresses of its
 * containers.
 */
import { join } from 'node:path';
import { z } from 'zod';
import type { Block } from '../../../proto/ipam/block.ts';
import { blockText, parseAddress } from '../../../proto/ipam/block.ts';
import type { Holder } from '../../../proto/ipam/holders.ts';
import type { SavedPool } from '../../../proto/ipam/state/saved.ts';
import { addressText } from '../../../proto/prefix.ts';
import type { Family } from '../../../proto/prefix.ts';
import { StateFile } from '../../platform/store/state-file.ts';
import type { Log } from '../../platform/base/log.ts';
import { savedPoolContent, savedPoolSchema } from './range-file-format.ts';

const holder = z.tuple([z.string(), z.string(), z.boolean()]);
const fileSchema = z.object({
  subnet: z.string(),
  holding: savedPoolSchema,
  /** Runs of addresses in use: the first one and the length. */
  used: z.array(
    z.tuple([
      z.string(),
      z
        .int()
        .min(1)
        .max(1 << 24),
    ]),
  ),
  /** Addresses in use here whose range was taken over. */
  reclaimed: z.array(z.string()),
  /**
   * Containers of addresses in use, and of free ones in order of release: address, container, whether it
   * requests this address.
   */
  holders: z.array(holder).default([]),
  past: z.array(holder).default([]),
  /** The first address of each block whose addresses are allocated last (proto/ipam/space.ts). */
  staticBlocks: z.array(z.string()).default([]),
});

type Row = z.infer<typeof holder>;
/** Every allocation writes the file, and formatting all addresses again would take most of that time. */
const KNOWN_ROWS = new WeakMap<Holder, { readonly address: bigint; readonly row: Row }>();

export interface RangeFileContent {
  readonly state: SavedPool;
  readonly used: Iterable<bigint>;
  readonly reclaimed: Iterable<bigint>;
  /** Containers by address in use, and by free address. */
  readonly holders: ReadonlyMap<bigint, Holder>;
  readonly past: ReadonlyMap<bigint, Holder>;
  readonly staticBlocks?: Iterable<bigint>;
}

interface Pool {
  readonly id: string;
  readonly family: Family;
  readonly subnet: Block;
}

/** `read` returns undefined if there is no file, or if the file belongs to another subnet. */
export class RangeFile extends StateFile<RangeFileContent | undefined> {
  constructor(stateDir: string, pool: Pool, log?: Partial<Pick<Log, 'warn' | 'error'>>) {
    super(
      stateDir,
      {
        name: join('ranges', `${pool.id}-${pool.family}.json`),
        subject: 'the address ranges of this host',
        schema: fileSchema.transform((file) => decode(file, pool)),
        empty: undefined,
        encode: (content) => encode(content, pool),
        writing: 'durable',
        ifDamaged: 'set-aside',
        failsOnReadError: true,
        consequence: 'this host gets ranges from other hosts again',
      },
      log,
    );
  }
}

function decode(file: z.infer<typeof fileSchema>, { family, subnet }: Pool): RangeFileContent | undefined {
  if (file.subnet !== blockText(subnet, family)) return undefined;
  const addressOf = (text: string): bigint => {
    const address = parseAddress(text, family);
    if (address === undefined) throw new RangeError(`${text} is not an IP address`);
    return address;
  };
  const holdersOf = (rows: readonly z.infer<typeof holder>[]): Map<bigint, Holder> =>
    new Map(rows.map(([address, name, isFixed]) => [addressOf(address), { name, isFixed }]));
  return {
    state: file.holding,
    used: file.used.flatMap(([first, length]) => {
      const from = addressOf(first);
      return Array.from({ length }, (_, i) => from + BigInt(i));
    }),
    reclaimed: file.reclaimed.map(addressOf),
    holders: holdersOf(file.holders),
    past: holdersOf(file.past),
    staticBlocks: file.staticBlocks.map(addressOf),
  };
}

function encode(content: RangeFileContent, pool: Pool): object {
  const { state, used, reclaimed, holders, past } = content;
  const staticBlocks = [...(content.staticBlocks ?? [])];
  const text = (address: bigint): string => addressText(address, pool.family);
  const rows = (of: RangeFileContent['holders']): Row[] => {
    const list: Row[] = [];
    of.forEach((each, address) => {
      let known = KNOWN_ROWS.get(each);
      if (known?.address !== address)
        KNOWN_ROWS.set(each, (known = { address, row: [text(address), each.name, each.isFixed] }));
      list.push(known.row);
    });
    return list;
  };
  const blocksAsText = (_: string, part: unknown): unknown =>
    isBlock(part) ? blockText(part, pool.family) : part;
  return {
    subnet: blockText(pool.subnet, pool.family),
    holding: JSON.parse(JSON.stringify(savedPoolContent(state), blocksAsText)) as unknown,
    used: runsOf(used).map(([first, length]) => [text(first), length]),
    reclaimed: [...reclaimed].map(text),
    holders: rows(holders),
    past: rows(past),
    ...(staticBlocks.length > 0 && { staticBlocks: staticBlocks.map(text) }),
  };
}

const isBlock = (part: unknown): part is Block =>
  typeof part === 'object' && part !== null && 'bits' in part && 'base' in part;

function runsOf(addresses: Iterable<bigint>): [bigint, number][] {
  const sorted = [...addresses].sort((a, b) => (a < b ? -1 : a > b ? 1 : 0));
  const runs: [bigint, number][] = [];
  for (const address of sorted) {
    const last = runs.at(-1);
    if (last !== undefined && last[0] + BigInt(last[1]) === address) last[1]++;
    else runs.push([address, 1]);
  }
  return runs;
}
