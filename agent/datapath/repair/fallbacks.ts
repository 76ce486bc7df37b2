/**
 * Catches the frames that overlayd's ingress filters did not get, with an nftables chain at the ingress of
 * the interface.
 *
 * The kernel runs no further filter once a tc filter or a tcx program has accepted a frame, but it does run
 * this chain. So the other program keeps its place: it sees every frame, the frames that it drops stay
 * dropped, and those that it accepts still arrive.
 *
 * The table is created with its first chain. It belongs to a netlink socket (Linux 5.12), so no other program
 * can change it, and it ends with this process. That loses nothing, because the frames that it forwards need
 * the daemon.
 */
import { randomBytes } from 'node:crypto';
import { SOCK_CLOEXEC, SOCK_RAW, close, socket } from '../../platform/io/libc.ts';
import { AF_NETLINK, NETLINK_NETFILTER, u32Bytes } from '../../platform/io/netlink/netlink.ts';
import {
  REGISTER,
  constant,
  expression,
  newChain,
  newOwnedTable,
  verdict,
} from '../../platform/io/netfilter/nft-rules.ts';
import {
  NFT_VERDICT,
  nftChange,
  nftCommitOn,
  nftText,
  nftU32,
} from '../../platform/io/netfilter/nft-ruleset.ts';
import type { NftTable } from '../../platform/io/netfilter/nft-ruleset.ts';
import { netlinkError, systemError } from '../../platform/io/system-error.ts';

/** The index of the interface through which the frames are sent, or `drop`. */
export type Fallback = number | 'drop';

const NF_NETDEV_INGRESS = 0;
/** The chains of other programs run first. */
const LAST_PRIORITY = 0x7fff_ffff;
const [NFTA_CHAIN_NAME, NFTA_FWD_SREG_DEV] = [3, 1];

export class Fallbacks {
  /** The name is random, because several daemons may share a host. */
  readonly #table: NftTable = { family: 'netdev', table: `overlayd-tc-${randomBytes(4).toString('hex')}` };
  readonly #onCommit: () => void;
  /** The indexes of the interfaces that have a chain. */
  readonly #indexes = new Set<number>();
  #netlink = -1;
  #hasTable = false;

  constructor(onCommit: () => void) {
    this.#onCommit = onCommit;
  }

  has(index: number): boolean {
    return this.#indexes.has(index);
  }

  /** Does nothing if the interface has its chain. Throws OverlaydError. */
  add(index: number, device: string, fallback: Fallback): void {
    if (this.has(index)) return;
    if (this.#netlink < 0) this.#netlink = socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, NETLINK_NETFILTER);
    if (this.#netlink < 0) throw systemError('OVL_NETLINK', 'cannot open a socket for nftables');
    const rule =
      fallback === 'drop'
        ? [verdict(NFT_VERDICT.drop)]
        : [constant(u32Bytes(fallback)), expression('fwd', [nftU32(NFTA_FWD_SREG_DEV, REGISTER)])];
    const base = { type: 'filter', hook: NF_NETDEV_INGRESS, priority: LAST_PRIORITY, device } as const;
    const error = this.#commit([
      ...(this.#hasTable ? [] : newOwnedTable(this.#table, [])),
      ...newChain(this.#table, { name: chainName(index), base, rules: [rule] }),
    ]);
    if (error !== undefined) throw netlinkError('OVL_NETLINK', 'cannot add an nftables ingress chain', error);
    this.#hasTable = true;
    this.#indexes.add(index);
  }

  /** Errors are ignored, because some kernels delete the chain together with its interface. */
  remove(index: number): void {
    if (!this.#indexes.delete(index)) return;
    this.#commit([nftChange('deleteChain', this.#table, [nftText(NFTA_CHAIN_NAME, chainName(index))])]);
  }

  close(): void {
    if (this.#netlink >= 0) close(this.#netlink);
    this.#netlink = -1;
    this.#indexes.clear();
  }

  #commit(changes: readonly Uint8Array[]): string | undefined {
    const error = nftCommitOn(this.#netlink, changes);
    if (error === undefined) this.#onCommit();
    return error;
  }
}

function chainName(index: number): string {
  return `interface-${index}`;
}
