/** Reports the hosts that this one refuses as too old, and that a newer host refuses this one. */
import { isStandIn } from '../../../proto/stand-in.ts';
import type { OutdatedHost, SwimEvent, SwimNode } from '../../../proto/swim/interface.ts';
import { TokenBucket } from '../../../proto/token-bucket.ts';
import { PREVIOUS_RELEASE } from '../../../proto/versions.ts';
import { CAUSE, hostDown } from '../../platform/base/findings/causes.ts';
import { limited } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import type { Log } from '../../platform/base/log.ts';
import { VERSION } from '../../platform/base/version.ts';

/**
 * A host with live peers starts a push/pull with a random one every 30 s, so it meets a newer host only now
 * and then. Its own upgrade ends the finding at once.
 */
const CURRENT_MS = 10 * 60_000;
const TEXT_MAX = 512;
/** Invented members must not be able to fill the disk. */
const LINES_PER_MINUTE = 10;

type VersionEvent = Extract<SwimEvent, { readonly type: 'outdated-host' | 'outdated-self' }>;

export const refusalReason = ({ version }: OutdatedHost): string =>
  `it runs overlayd ${version}, and this host works only with ${PREVIOUS_RELEASE} or newer`;

export class VersionProblems {
  readonly #swim: Pick<SwimNode, 'outdatedHosts'>;
  readonly #log: Log;
  readonly #lines = new TokenBucket(LINES_PER_MINUTE / 60, LINES_PER_MINUTE);
  /** The latest refusal of this host. */
  #own: { readonly finding: Finding; readonly atMs: number } | undefined;

  constructor(swim: Pick<SwimNode, 'outdatedHosts'>, log: Log) {
    this.#swim = swim;
    this.#log = log;
  }

  note(now: number, event: VersionEvent): void {
    const finding = event.type === 'outdated-host' ? outdatedHost(event.host) : outdatedSelf(event.text);
    const isRepeated = event.type === 'outdated-self' && this.#ownFindings(now).length > 0;
    if (event.type === 'outdated-self') this.#own = { finding, atMs: now };
    if (!isRepeated && this.#lines.take(now, 1)) this.#log.error({}, `${finding.what}. ${finding.cure}`);
  }

  findings(now: number): Finding[] {
    const others = Array.from(this.#swim.outdatedHosts(now).values(), outdatedHost);
    return [...this.#ownFindings(now), ...limited(others)];
  }

  #ownFindings(now: number): Finding[] {
    return this.#own !== undefined && now - this.#own.atMs < CURRENT_MS ? [this.#own.finding] : [];
  }
}

function outdatedHost(host: OutdatedHost): Finding {
  const { name, addr } = host;
  return {
    check: 'version',
    id: hostDown(name),
    severity: 'error',
    what: printable(`${name}${isStandIn(addr.ip) ? '' : ` (${addr.ip})`} is refused: ${refusalReason(host)}`),
    cure: printable(`Upgrade overlayd on ${name} to ${VERSION}. It then rejoins by itself.`),
  };
}

const outdatedSelf = (text: string): Finding => ({
  check: 'version',
  id: CAUSE.refused,
  severity: 'error',
  what: `a newer host refuses this one: ${printable(text)}`,
  cure: 'Upgrade overlayd on this host. It then rejoins by itself.',
});

/** Another host has chosen the text, which must not control the terminal. */
const printable = (text: string): string => text.slice(0, TEXT_MAX).replaceAll(/\p{C}/gu, '?');
