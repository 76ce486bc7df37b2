/** The address ranges of the simulated members in one network. The founder has created the pool. */
import { randomInt } from 'node:crypto';
import { wallMs } from '../../agent/platform/base/clock.ts';
import { fromHex, toHex } from '../../proto/bytes.ts';
import { NO_ALLOCATION } from '../../proto/ipam/allocation.ts';
import type { Allocation, AllocationRecord, CensusMark, Transfer } from '../../proto/ipam/allocation.ts';
import { merge, parseBlock, subtract, total } from '../../proto/ipam/block.ts';
import { allocationKey, decodeAllocationRecord, encodeAllocationRecord } from '../../proto/ipam/records.ts';
import { addressText } from '../../proto/prefix.ts';
import { TABLE } from '../../proto/state/interface.ts';
import type { StateNode } from '../../proto/state/interface.ts';
import type { Member, OwnRecord } from './member.ts';

const AGE_MS = 3_600_000;

export class Pool {
  readonly #poolKey: Uint8Array;
  readonly #createdMs = wallMs() - AGE_MS;
  readonly #founder: Member;
  readonly #allocations = new Map<Member, Allocation>();
  readonly #censuses = new Map<Member, CensusMark>();
  readonly #used = new Map<Member, bigint>();

  constructor(founder: Member, networkId: string, subnet: string) {
    this.#founder = founder;
    this.#poolKey = allocationKey(fromHex(networkId), 4);
    this.#change(founder, { own: [parseBlock(subnet)!.block] });
  }

  /** The allocation record of a member. The first one of a newcomer names no pool yet. */
  range(member: Member, isFirst = false): OwnRecord {
    const [allocation, census] = [this.#allocationOf(member), this.#censuses.get(member)];
    const free = total(allocation.own) - (this.#used.get(member) ?? 0n);
    const record: AllocationRecord = {
      ...receiverOf(member),
      storeId: member.number + 1,
      lineage: { atMs: this.#createdMs, origin: this.#founder.name },
      committedRev: allocation.rev,
      freeBits: free > 0n ? free.toString(2).length - 1 : -1,
      role: 'permanent',
      ...(census && { census }),
      allocation,
      ...(isFirst && { incarnation: 0, lineage: undefined, committedRev: 0, allocation: NO_ALLOCATION }),
    };
    return [0, TABLE.range, this.#poolKey, encodeAllocationRecord(record, 4)];
  }

  /** The allocation record that a host has published. */
  publishedBy(state: StateNode, name: string): AllocationRecord | undefined {
    const claim = state.claims(0, TABLE.range, toHex(this.#poolKey)).find(({ owner }) => owner === name);
    return claim && decodeAllocationRecord(claim.value, 4);
  }

  /** Allocates from the start of the member's lowest block, because a donor gives high addresses. */
  allocate(member: Member): string {
    const used = (this.#used.get(member) ?? 0n) + 1n;
    this.#used.set(member, used);
    return addressText(this.#allocationOf(member).own[0]!.base + 1n + used, 4);
  }

  /** The first step of a transfer (proto/ipam/replication/transfers.ts). */
  offer(donor: Member, receiver: Pick<Transfer, 'to' | 'session' | 'incarnation'>, bits: number): Transfer {
    const { own, transfers } = this.#allocationOf(donor);
    const source = own.findLast((each) => each.bits >= bits)!;
    const block = { base: source.base + BigInt(2 ** source.bits - 2 ** bits), bits };
    const transfer = { ...receiver, id: randomInt(2 ** 32), block };
    this.#change(donor, { own: subtract(own, block), transfers: [...transfers, transfer] });
    return transfer;
  }

  /** The third step of a transfer. */
  settle(donor: Member, transfer: Transfer): void {
    this.#change(donor, {
      transfers: this.#allocationOf(donor).transfers.filter((each) => each !== transfer),
    });
  }

  /** Gives a member its first block. Yields the member whose allocation each of the four steps changes. */
  *transfer(member: Member, bits: number): Generator<Member> {
    const donor = this.#founder;
    const transfer = this.offer(donor, receiverOf(member), bits);
    const offered = {
      donorIncarnation: receiverOf(donor).incarnation,
      donorRev: this.#allocationOf(donor).rev,
    };
    yield donor;
    this.#change(member, {
      own: [transfer.block],
      accepted: [{ id: transfer.id, donor: donor.name, ...offered }],
    });
    yield member;
    this.settle(donor, transfer);
    yield donor;
    this.#change(member, { accepted: [] });
    yield member;
  }

  setCensus(member: Member, mark: CensusMark): void {
    this.#censuses.set(member, mark);
  }

  /** Gives the blocks of a removed member to the founder. */
  takeOver(removed: Member): void {
    const { own, takenOver } = this.#allocationOf(this.#founder);
    this.#change(this.#founder, {
      own: merge([...own, ...this.#allocationOf(removed).own]),
      takenOver: [...takenOver, receiverOf(removed).incarnation],
    });
  }

  #allocationOf(member: Member): Allocation {
    return this.#allocations.getOrInsertComputed(member, () => ({ ...NO_ALLOCATION, rev: 1 }));
  }

  #change(member: Member, change: Partial<Allocation>): void {
    const before = this.#allocationOf(member);
    this.#allocations.set(member, { ...before, ...change, rev: before.rev + 1 });
  }
}

function receiverOf({ name, epoch, number }: Member): Pick<Transfer, 'to' | 'session' | 'incarnation'> {
  return { to: name, session: Number(epoch), incarnation: number + 1 };
}
