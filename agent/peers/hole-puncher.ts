import { decodeMeta } from '../../proto/swim/meta.ts';
import { afterChange } from '../base/beat.ts';
import { monotonicMs } from '../base/clock.ts';
import type { Dataplane } from '../dataplane/dataplane.ts';
import type { Gossip } from '../gossip/gossip.ts';
import { UnderlaySocket } from '../io/underlay-socket.ts';
import type { DataPathWatch } from './data-path-watch.ts';

/**
 * Reaches hosts behind a stateful firewall that lets nothing in but answers: UDP hole punching (RFC 5128 §3.3).
 *
 * Hosts send to a data port from other ports than their own data port, so a firewall does not take their datagrams for answers.
 * Each host announces these source ports. If a peer's datagrams do not arrive, this host sends one byte from its data
 * port to each of them every 10 s. The firewall then accepts the peer's datagrams as answers.
 */
export interface HolePuncherOptions {
  readonly gossip: Pick<Gossip, 'swim' | 'setSourcePorts'>;
  readonly dataplane: Pick<Dataplane, 'sourcePorts' | 'sendFromDataPort'>;
  readonly watch: Pick<DataPathWatch, 'status' | 'changes'>;
  /** Parts of the main thread that send to data ports. */
  readonly senders: () => readonly ({ readonly sourcePort: number | undefined } | undefined)[];
}

/** Firewalls forget a flow without answers after about 30 s. */
const REPEAT_MS = 10_000;
/** Limit of what a host can announce. With more than five workers it announces none. */
const PORTS_MAX = 48;
const PRIVILEGED_PORTS = 1_024;
const BYTE = new Uint8Array(1);

export class HolePuncher {
  readonly #options: HolePuncherOptions;
  /** Next time to send to each peer whose datagrams did not arrive at some time. */
  readonly #due = new Map<string, number>();
  readonly #ends: readonly (() => void)[];

  constructor(options: HolePuncherOptions) {
    this.#options = options;
    this.#ends = [
      // With this host's address all its sockets change, those of the data path before the others.
      afterChange(
        () => UnderlaySocket.binds,
        () => this.#announcePorts(),
      ),
      afterChange(
        () => options.watch.changes,
        () => this.#punch(),
        { isPending: () => this.#due.size > 0 },
      ),
    ];
  }

  close(): void {
    for (const end of this.#ends) end();
  }

  #punch(): void {
    const { dataplane, watch } = this.#options;
    const now = monotonicMs();
    const echoes = watch.status();
    for (const { peer, addr, state } of echoes) {
      const due = this.#due.get(peer) ?? (state === 'silent' || state === 'shut-here' ? now : Infinity);
      if (now < due) continue;
      this.#due.set(peer, now + REPEAT_MS);
      for (const port of this.#portsOf(peer)) dataplane.sendFromDataPort(BYTE, { ip: addr.ip, port });
    }
    const there = new Set(echoes.map(({ peer }) => peer));
    for (const peer of this.#due.keys()) if (!there.has(peer)) this.#due.delete(peer);
  }

  #announcePorts(): void {
    const { gossip, dataplane, senders } = this.#options;
    const others = senders().flatMap((sender) => sender?.sourcePort ?? []);
    const ports = [...dataplane.sourcePorts(), ...others];
    gossip.setSourcePorts(ports.length > PORTS_MAX ? [] : ports);
  }

  #portsOf(peer: string): readonly number[] {
    const member = this.#options.gossip.swim.member(peer);
    const ports = member && decodeMeta(member.meta)?.sourcePorts;
    return (ports ?? []).slice(0, PORTS_MAX).filter((port) => port >= PRIVILEGED_PORTS);
  }
}
