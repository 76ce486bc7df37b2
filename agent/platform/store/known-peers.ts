/**
 * `peers.json`: the members seen in the last 72 hours. With it, a restarted host can rejoin its cluster while
 * its seeds are down. The file is only a hint, so a damaged or missing one is never an error.
 *
 * The date may be wrong after a boot. An entry that looks too old is therefore only hidden while this host is
 * alone, and returns when the date is corrected.
 */
import { z } from 'zod';
import type { Address } from '../../../proto/env.ts';
import { ipToBytes } from '../../../proto/address.ts';
import { dropOldest } from '../../../proto/maps.ts';
import type { Member } from '../../../proto/swim/interface.ts';
import { isUp } from '../../../proto/swim/peer.ts';
import type { Log } from '../base/log.ts';
import { StateFile, listUnder } from './state-file.ts';
import type { StateFormat } from './state-file.ts';

const KEEP_MS = 72 * 3600 * 1000;
const MAX_PEERS = 512;
const MEMBERS_BEFORE_MAX = 16;
/** Maximum age of the file while only its timestamps change. */
const REFRESH_MS = 600_000;

const peerSchema = z.object({
  name: z.string().min(1).max(512),
  ip: z.string().refine((ip) => ipToBytes(ip) !== undefined, 'is not an IP address'),
  port: z.int().min(1).max(65_535),
  /** Wall clock, ms since 1970. */
  seenMs: z.number(),
});
type KnownPeer = z.infer<typeof peerSchema>;

const PEERS_FILE: StateFormat<readonly KnownPeer[]> = {
  name: 'peers.json',
  subject: 'the list of known peers',
  ...listUnder('peers', z.array(peerSchema).max(MAX_PEERS)),
  writing: 'best-effort',
  ifDamaged: 'ignore',
  consequence: 'only the seeds will be tried',
};

/**
 * IP addresses of the members that an earlier run saw last, newest first; empty if the file cannot be read.
 */
export function membersBefore(stateDir: string): string[] {
  return new StateFile(stateDir, PEERS_FILE)
    .peek()
    .slice(-MEMBERS_BEFORE_MAX)
    .map(({ ip }) => ip)
    .toReversed();
}

export class KnownPeers {
  readonly #file: StateFile<readonly KnownPeer[]>;
  /** By name, least recently seen first. */
  readonly #peers = new Map<string, KnownPeer>();
  #wallMs: number;
  #writtenKey = '';
  #writtenMs = -Infinity;

  /** Loads the list of an earlier run. `wallMs`: ms since 1970. */
  constructor(stateDir: string, wallMs: number, log: Log) {
    this.#file = new StateFile(stateDir, PEERS_FILE, log);
    this.#wallMs = wallMs;
    for (const peer of this.#file.read()) this.#peers.set(peer.name, peer);
  }

  get addresses(): readonly Address[] {
    return this.#recent().map(({ ip, port }) => ({ ip, port }));
  }

  get hosts(): readonly Pick<KnownPeer, 'name' | 'ip'>[] {
    return this.#recent();
  }

  #recent(): KnownPeer[] {
    return [...this.#peers.values()].filter(({ seenMs }) => this.#wallMs - seenMs < KEEP_MS);
  }

  get hasHidden(): boolean {
    return this.hosts.length < this.#peers.size;
  }

  /** Call regularly with all members; writes the file if something changed. */
  note(wallMs: number, members: readonly Member[], self: string): void {
    for (const { name, addr, state } of members) {
      if (name === self || state === 'dead') continue;
      this.#peers.delete(name);
      // Members that left on purpose are not contacted again.
      if (state !== 'left') this.#peers.set(name, { name, ...addr, seenMs: Math.floor(wallMs) });
    }
    this.#wallMs = wallMs;
    if (members.some((member) => member.name !== self && isUp(member)))
      for (const [name, { seenMs }] of this.#peers)
        if (Math.abs(wallMs - seenMs) >= KEEP_MS) this.#peers.delete(name);
    dropOldest(this.#peers, MAX_PEERS);
    this.#write(wallMs);
  }

  #write(wallMs: number): void {
    const peers = [...this.#peers.values()];
    const key = peers
      .map(({ name, ip, port }) => `${name} ${ip} ${port}`)
      .sort()
      .join();
    if (key === this.#writtenKey && Math.abs(wallMs - this.#writtenMs) < REFRESH_MS) return;
    this.#file.write(peers);
    this.#writtenKey = key;
    this.#writtenMs = wallMs;
  }
}
