/**
 * Keeps the CNI plugin installed, and tells whether the container runtime gives new pods to it.
 *
 * The daemon's pod cannot read the runtime's settings. It sees the files in its own CNI directories, the
 * kubelet's report that the runtime has no network, and new pods that run without an endpoint.
 */
import type { Finding } from '../../platform/base/findings/finding.ts';
import { findingOf } from '../../platform/base/findings/finding.ts';
import { LastFailure } from '../../platform/base/last-failure.ts';
import type { Log } from '../../platform/base/log.ts';
import { POD_NETWORK } from '../../platform/config/defaults.ts';
import type { Installed } from '../plugins/node-installation.ts';
import type { Collection } from './api/interface.ts';
import { CHECK_DIRECTORIES } from './local-pods.ts';
import type { LocalPods } from './local-pods.ts';
import type { KubernetesNode } from './nodes.ts';

const CHECK_MS = 5_000;
/** The kubelet asks the runtime every 5 s, and updates the Node's status every 10 s. */
const KUBELET_MS = 30_000;

export interface CniPluginParts {
  readonly self: string;
  readonly nodes: Pick<Collection<KubernetesNode>, 'objects' | 'problem'>;
  readonly localPods: Pick<LocalPods, 'bypassing' | 'setExpected'>;
  /** Throws OverlaydError. */
  readonly installPlugin: (isRepair: boolean) => Promise<Installed>;
  readonly log: Log;
}

export class CniPlugin {
  readonly #parts: CniPluginParts;
  readonly #failure: LastFailure;
  /** The result of the last installation that succeeded. */
  #installed: Installed | undefined;
  #checkAtMs = -Infinity;
  /** Since when the kubelet has reported no network, although the files were in place. */
  #unloadedSinceMs: number | undefined;
  #isOverdue = false;

  constructor(parts: CniPluginParts) {
    this.#parts = parts;
    this.#failure = new LastFailure(parts.log, 'pods cannot start on this Node; retrying');
  }

  get isInUse(): boolean {
    return this.#isInPlace() && !this.#isUnloaded() && this.#parts.localPods.bypassing() === undefined;
  }

  /** Whether the kubelet may only be late with its report of the new files. */
  get isAwaited(): boolean {
    return this.#isInPlace() && this.#isUnloaded() && !this.#isOverdue;
  }

  /**
   * Call once a second. The first installation makes the Node ready, so it waits for `canServe`. Never
   * rejects. Steps must not overlap.
   */
  async step(now: number, canServe: boolean): Promise<void> {
    if (canServe && now >= this.#checkAtMs) {
      this.#checkAtMs = now + CHECK_MS;
      await this.#install();
    }
    const isUnloaded = this.#isInPlace() && this.#isUnloaded();
    this.#unloadedSinceMs = isUnloaded ? (this.#unloadedSinceMs ?? now) : undefined;
    this.#isOverdue = now - (this.#unloadedSinceMs ?? now) >= KUBELET_MS;
    this.#parts.localPods.setExpected(canServe && this.#isInPlace() && !isUnloaded);
  }

  /** Why the plugin is not in use, if that is known. */
  findings(): Finding[] {
    const { error } = this.#failure;
    if (error !== undefined) return [findingOf('kubernetes', error)];
    const rival = this.#installed?.rival;
    if (rival !== undefined)
      return notUsed(
        `the CNI configuration ${rival} sorts before overlayd's`,
        `Uninstall the other pod network, and delete ${rival} from this Node's directory of CNI configurations, usually /etc/cni/net.d.`,
      );
    if (this.#isOverdue && this.#isUnloaded())
      return notUsed(
        'the kubelet reports that it has not loaded a CNI configuration',
        `${CHECK_DIRECTORIES} If they are right, the runtime's log names the file that it cannot load.`,
      );
    const pod = this.#parts.localPods.bypassing();
    if (pod === undefined) return [];
    return notUsed(
      `it has started the new pod ${pod} with another pod network`,
      `${CHECK_DIRECTORIES} Remove the other network's configuration, and delete its pods.`,
    );
  }

  async #install(): Promise<void> {
    const { installPlugin, log } = this.#parts;
    const [isRepair, wasInPlace] = [this.#installed !== undefined, this.#isInPlace()];
    try {
      const installed = await installPlugin(isRepair);
      for (const path of isRepair ? installed.written : [])
        log.warn({ path }, 'reinstalled a file of the CNI plugin that was missing or damaged');
      if (installed.rival !== undefined && installed.rival !== this.#installed?.rival)
        log.error({ path: installed.rival }, "another CNI configuration sorts before overlayd's");
      this.#installed = installed;
      this.#failure.clear();
    } catch (error) {
      this.#failure.record(error as Error);
    }
    if (!wasInPlace && this.#isInPlace()) log.info({ network: POD_NETWORK }, 'pods can start on this Node');
  }

  #isInPlace(): boolean {
    return (
      this.#installed !== undefined &&
      this.#installed.rival === undefined &&
      this.#failure.error === undefined
    );
  }

  /** An outdated copy of the Node says nothing about the runtime. */
  #isUnloaded(): boolean {
    const { self, nodes } = this.#parts;
    return nodes.problem === undefined && nodes.objects.get(self)?.lacksNetworkPlugin === true;
  }
}

function notUsed(why: string, fix: string): Finding[] {
  const what = `the container runtime does not give new pods to overlayd: ${why}`;
  return [{ check: 'kubernetes', severity: 'error', what, cure: fix }];
}
