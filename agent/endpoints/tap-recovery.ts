/**
 * Gets the descriptors of containers' TAPs back when this process may not enter their network namespaces and systemd has
 * kept none: after `systemctl stop` before systemd 254, or after a run in the foreground. The privileged helper
 * (names/helper.ts) opens them. They go into the descriptor store, where the data path looks first.
 */
import { existsSync } from 'node:fs';
import type { Log } from '../base/log.ts';
import type { DescriptorStore } from '../io/descriptor-store.ts';
import { inNamespace } from '../io/netns.ts';
import { SocketSource, isHelperAbsent, needsHelper } from '../io/socket-source.ts';
import type { EndpointSpec } from '../networks/interface.ts';

export interface TapRecoveryOptions {
  readonly descriptors: Pick<DescriptorStore, 'holds' | 'add'>;
  readonly workers: number;
  readonly log: Log;
}

export class TapRecovery {
  readonly #options: TapRecoveryOptions;
  readonly #helper = new SocketSource();

  constructor(options: TapRecoveryOptions) {
    this.#options = options;
  }

  /** Call at the start, before the endpoints are restored. The Docker driver retries and reports what fails here. */
  async recoverAll(endpoints: readonly EndpointSpec[]): Promise<void> {
    for (const endpoint of endpoints) {
      if (endpoint.netns === undefined || !existsSync(endpoint.netns)) continue;
      try {
        await this.recover(endpoint);
      } catch (err) {
        this.#options.log.debug({ err, tap: endpoint.ifName }, "the helper could not open a container's TAP");
        if (isHelperAbsent(err)) return;
      }
    }
  }

  /** Returns true if the helper was needed and has opened the TAP. Throws OverlaydError. */
  async recover({ ifName, mac, netns }: EndpointSpec): Promise<boolean> {
    const { descriptors, workers } = this.#options;
    if (netns === undefined || descriptors.holds(ifName) || !isClosedToUs(netns)) return false;
    descriptors.add(ifName, await this.#helper.openTap(netns, ifName, mac, workers));
    return true;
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
