/**
 * Gets the descriptors of containers' TAPs back when this process may not enter their network namespaces and
 * systemd has kept none: after `systemctl stop`, or after a run in the foreground. The privileged helper
 * (names/helper.ts) opens them. They go into the descriptor store, where the data path looks first. The TAP
 * of a veth endpoint is on this host, and needs neither.
 */
import type { Log } from '../../platform/base/log.ts';
import type { DescriptorStore } from '../../platform/io/tap/descriptor-store.ts';
import { isInterfaceName } from '../../platform/io/ifreq.ts';
import { inNamespace, namespaceExists } from '../../platform/io/netns.ts';
import { SocketSource, isHelperAbsent, needsHelper } from '../../platform/io/sockets/socket-source.ts';
import { tapOf } from './endpoint.ts';
import type { Endpoint } from './endpoint.ts';

export interface TapRecoveryOptions {
  readonly descriptors: Pick<DescriptorStore, 'holds' | 'add' | 'dropRest'>;
  readonly log: Log;
}

export class TapRecovery {
  readonly #options: TapRecoveryOptions;
  readonly #helper = new SocketSource();

  constructor(options: TapRecoveryOptions) {
    this.#options = options;
  }

  /**
   * Call at the start, before the endpoints are restored. The runtime's adapter retries and reports failures.
   */
  async recoverAll(endpoints: readonly Endpoint[]): Promise<void> {
    for (const endpoint of endpoints) {
      if (endpoint.netns === undefined || !namespaceExists(endpoint.netns)) continue;
      try {
        await this.recover(endpoint);
      } catch (err) {
        this.#options.log.debug(
          { err, tap: tapOf(endpoint) ?? '' },
          "the helper could not open a container's TAP",
        );
        if (isHelperAbsent(err)) return;
      }
    }
  }

  /** Returns true if the helper was needed and has opened the TAP. Throws OverlaydError. */
  async recover({ link, hasVeth, mac, netns }: Endpoint): Promise<boolean> {
    const { descriptors } = this.#options;
    if (link === 'shared' || hasVeth === true || netns === undefined) return false;
    if (descriptors.holds(link.tap) || !isClosedToUs(netns)) return false;
    descriptors.add(link.tap, await this.#helper.openTap(netns, link.tap, mac));
    return true;
  }

  /**
   * Closes the descriptors of the earlier run that nothing has taken, so call it when all other TAPs and the
   * DNS sockets are open. The TAPs of `endpoints` are kept, because their networks may still be unknown.
   */
  closeUnused(endpoints: readonly Endpoint[]): void {
    const { descriptors, log } = this.#options;
    const wanted = new Set(endpoints.map(tapOf));
    const names = descriptors.dropRest((name) => wanted.has(name)).filter((name) => isInterfaceName(name));
    if (names.length > 0)
      log.info({ tap: names.join(',') }, 'closed TAPs from an earlier run that belong to no endpoint');
  }

  close(): void {
    this.#helper.close();
  }
}

function isClosedToUs(netns: string): boolean {
  try {
    return inNamespace(netns, () => false);
  } catch (error) {
    return needsHelper(error);
  }
}
