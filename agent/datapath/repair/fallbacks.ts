/**
 * Catches the frames that overlayd's ingress filters did not get, with an nftables chain at the ingress of
 * the interface.
 *
 * The kernel runs no further filter once a tc filter or a tcx program has accepted a frame, but it does run
 * this chain. So the other program keeps its place: it sees every frame, the frames that it drops stay
 * dropped, and those that it accepts still arrive.
 *
 * The table is created with its first chain. It belongs to a netlink socket (Linux 5.12), so no other program
 * can change it. The frames that it forwards need a packet thread, so it lasts as long as one runs. After a
 * handover, the next run keeps the table of the previous one until its own is complete.
 */
import { randomBytes } from 'node:crypto';
import type { CloseOptions } from '../../platform/feature/feature.ts';
import { u32Bytes } from '../../platform/io/netlink/netlink.ts';
import { TableKeeper } from '../../platform/io/netfilter/nft-keeper.ts';
import {
  REGISTER,
  constant,
  expression,
  newChain,
  newOwnedTable,
  verdict,
} from '../../platform/io/netfilter/nft-rules.ts';
import { NFT_VERDICT, nftChange, nftText, nftU32 } from '../../platform/io/netfilter/nft-ruleset.ts';
import { closeAll } from '../../platform/io/sockets/passed-descriptors.ts';
import type { DescriptorStore } from '../../platform/io/tap/descriptor-store.ts';

/** The index of the interface through which the frames are sent, or `drop`. */
export type Fallback = number | 'drop';

const TABLE_SOCKETS = 'nft/fallbacks';
const NF_NETDEV_INGRESS = 0;
/** The chains of other programs run first. */
const LAST_PRIORITY = 0x7fff_ffff;
const [NFTA_CHAIN_NAME, NFTA_FWD_SREG_DEV] = [3, 1];

export class Fallbacks {
  /** The name is random, because several daemons may share a host. */
  readonly #keeper = new TableKeeper(
    { family: 'netdev', table: `overlayd-tc-${randomBytes(4).toString('hex')}` },
    'owned',
  );
  /** The indexes of the interfaces that have a chain. */
  readonly #indexes = new Set<number>();
  #hasTable = false;
  /** The sockets that own the tables of earlier runs. */
  #inherited: readonly number[];

  constructor(descriptors: Pick<DescriptorStore, 'take'>) {
    this.#inherited = descriptors.take(TABLE_SOCKETS);
  }

  has(index: number): boolean {
    return this.#indexes.has(index);
  }

  /** Does nothing if the interface has its chain. Throws OverlaydError. */
  add(index: number, device: string, fallback: Fallback): void {
    if (this.has(index)) return;
    const { table } = this.#keeper;
    const rule =
      fallback === 'drop'
        ? [verdict(NFT_VERDICT.drop)]
        : [constant(u32Bytes(fallback)), expression('fwd', [nftU32(NFTA_FWD_SREG_DEV, REGISTER)])];
    const base = { type: 'filter', hook: NF_NETDEV_INGRESS, priority: LAST_PRIORITY, device } as const;
    this.#keeper.commit([
      ...(this.#hasTable ? [] : newOwnedTable(table, [])),
      ...newChain(table, { name: chainName(index), base, rules: [rule] }),
    ]);
    this.#hasTable = true;
    this.#indexes.add(index);
  }

  remove(index: number): void {
    if (!this.#indexes.delete(index)) return;
    const name = nftText(NFTA_CHAIN_NAME, chainName(index));
    try {
      this.#keeper.commit([nftChange('deleteChain', this.#keeper.table, [name])]);
    } catch {
      // Some kernels delete the chain together with its interface.
    }
  }

  /** The inherited tables end when the previous run has closed its sockets too. */
  releaseInherited(): void {
    closeAll(this.#inherited);
    this.#inherited = [];
  }

  close(options?: CloseOptions): void {
    const sockets = [...this.#inherited, ...(this.#hasTable ? [this.#keeper.socket] : [])];
    if (sockets.length > 0) options?.handOver?.(TABLE_SOCKETS, sockets);

    this.releaseInherited();
    this.#keeper.close();
    this.#indexes.clear();
  }
}

function chainName(index: number): string {
  return `interface-${index}`;
}
