/** Finds out which members have stored a change of the membership, by synchronising with them. */
import type { EnrolmentEvent, EnrolmentNode } from '../../../proto/enrolment/interface.ts';
import type { SwimNode } from '../../../proto/swim/interface.ts';
import { isUp } from '../../../proto/swim/peer.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { waitUntil } from './wait.ts';

const WAIT_MS = 10_000;
/** The protocol runs only a few SYNCs at once, so each poll tries to start no more than this. */
const STARTED_PER_POLL = 32;

type OnSynced = (host: string, hasAgreed: boolean) => void;

export class Confirmations {
  readonly #node: Pick<EnrolmentNode, 'sync'>;
  readonly #swim: Pick<SwimNode, 'member'>;
  readonly #waits = new Set<OnSynced>();

  constructor(node: Pick<EnrolmentNode, 'sync'>, swim: Pick<SwimNode, 'member'>) {
    this.#node = node;
    this.#swim = swim;
  }

  /**
   * Resolves to the hosts that have not confirmed. A SYNC that is already running may not contain the latest
   * change, so this starts its own. A host that is down is tried once.
   */
  async collect(hosts: readonly string[]): Promise<string[]> {
    const isLive = (host: string): boolean => isUp(this.#swim.member(host));
    const missing = new Set(hosts);
    const due = new Set([...hosts.filter(isLive), ...hosts]);
    const running = new Set<string>();
    const onSynced: OnSynced = (host, hasAgreed) => {
      if (!running.delete(host)) return;
      if (hasAgreed) missing.delete(host);
      else if (isLive(host)) due.add(host);
    };
    this.#waits.add(onSynced);
    await waitUntil(WAIT_MS, () => {
      for (const name of [...due].slice(0, STARTED_PER_POLL)) {
        if (!this.#node.sync(monotonicMs(), { name })) continue;
        due.delete(name);
        running.add(name);
      }
      return due.size + running.size === 0;
    });
    this.#waits.delete(onSynced);
    return [...missing];
  }

  handleEvent(event: EnrolmentEvent): void {
    if (event.type === 'synced') for (const wait of this.#waits) wait(event.host, event.error === undefined);
  }
}
