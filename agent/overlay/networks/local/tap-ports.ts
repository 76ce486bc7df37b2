/** Opens and removes this host's TAPs. Each has a port number in the data path. */
import { monotonicMs } from '../../../platform/base/clock.ts';
import { ENCRYPTION_BYTES } from '../../../platform/config/underlay.ts';
import type { Dataplane, OpenedTap, PortBinding, TapSpec } from '../../../datapath/dataplane/dataplane.ts';
import { OverlaydError } from '../../../platform/base/errors.ts';
import type { DescriptorStore } from '../../../platform/io/tap/descriptor-store.ts';
import { findHostEnd } from '../../../platform/io/tap/endpoint-veth.ts';
import { deleteLink } from '../../../platform/io/netlink/links.ts';
import { closeTapSync, removeLeftoverTap } from '../../../platform/io/tap/tap.ts';
import type { Log } from '../../../platform/base/log.ts';
import { isOutOfReach } from '../../../platform/io/netns.ts';
import { IndexPool } from './index-pool.ts';
import type { JoinedNetwork } from './joined.ts';

export interface TapPortsOptions {
  readonly dataplane: Pick<Dataplane, 'openPort' | 'closePort' | 'updateBinding' | 'setTapMtu' | 'limits'>;
  /**
   * The first port number that is allocated at run time. Lower numbers are the indexes of the configured
   * networks.
   */
  readonly firstPort: number;
  /** The descriptors of TAPs that an earlier run left open. The data path takes them over. */
  readonly descriptors: Pick<DescriptorStore, 'holds' | 'take' | 'drop'>;
  readonly log: Log;
}

/** An open TAP with its port number in the data path. */
export interface TapPort {
  readonly port: number;
  readonly opened: OpenedTap;
}

export class TapPorts {
  readonly #options: TapPortsOptions;
  readonly #numbers: IndexPool;
  /** Open TAPs by network index. */
  readonly #byNetwork = new Map<number, Set<number>>();

  constructor(options: TapPortsOptions) {
    this.#options = options;
    for (let port = 0; port < options.firstPort; port++) this.#byNetwork.set(port, new Set([port]));
    this.#numbers = new IndexPool(options.firstPort, options.dataplane.limits.ports);
  }

  /**
   * Opens a persistent TAP, which containers keep when the daemon ends. Throws OverlaydError and then leaves
   * nothing behind.
   */
  open(
    { index, mtu, encrypted }: JoinedNetwork,
    rest: Pick<
      TapSpec,
      'name' | 'macQuota' | 'reflect' | 'netns' | 'veth' | 'binding' | 'policy' | 'isNeeded' | 'keepsQueue'
    >,
  ): TapPort {
    const { dataplane } = this.#options;
    const port = this.#numbers.take(monotonicMs());
    if (port === undefined) {
      const message = `all ${dataplane.limits.ports} data path ports of this host are in use`;
      throw new OverlaydError('OVL_PORTS_FULL', message, {
        hint: 'Stop some containers. If containers were just removed, wait a few seconds.',
      });
    }
    const encryptionBytes = encrypted ? ENCRYPTION_BYTES : 0;
    try {
      const opened = dataplane.openPort({
        ...rest,
        network: index,
        port,
        mtu,
        persist: true,
        encryptionBytes,
      });
      const ports = this.#byNetwork.get(index);
      if (ports === undefined) this.#byNetwork.set(index, new Set([port]));
      else ports.add(port);
      return { port, opened };
    } catch (error) {
      this.#numbers.free(monotonicMs(), port);
      throw error;
    }
  }

  /** Throws OverlaydError. */
  bind(port: number, binding: PortBinding): void {
    this.#options.dataplane.updateBinding(port, binding);
  }

  /**
   * Closes the port. Unless `keepsTap` is set, this also removes the TAP and all interfaces that are attached
   * to it.
   */
  async close(port: number, keepsTap = false): Promise<void> {
    for (const [network, ports] of this.#byNetwork) {
      if (ports.delete(port) && ports.size === 0) this.#byNetwork.delete(network);
    }
    await this.#options.dataplane.closePort(port, !keepsTap);
    this.#numbers.free(monotonicMs(), port);
  }

  /** Frees the port of a TAP or veth pair that another program has deleted. Failures are logged. */
  releaseDeleted(port: number, tap: string): Promise<void> {
    return this.close(port, true).catch((err: unknown) =>
      this.#options.log.warn({ err, tap }, 'a deleted TAP could not be released'),
    );
  }

  /**
   * Sets the MTU of all TAPs of a network, by index, in any namespace. A TAP that refuses it is logged and
   * keeps its MTU. Throws OverlaydError if all refuse, except if all of these are in containers that cannot
   * be reached: they get the MTU at their next start, and new containers at once.
   */
  setMtu(network: number, mtu: number): void {
    const { dataplane, log } = this.#options;
    const ports = this.#byNetwork.get(network) ?? [];
    const errors: unknown[] = [];
    let changed = 0;
    let unreachable = 0;
    for (const port of ports) {
      try {
        dataplane.setTapMtu(port, mtu);
        changed++;
      } catch (error) {
        if (isOutOfReach(error)) unreachable++;
        else errors.push(error);
      }
    }
    if (changed + unreachable === 0 && errors.length > 0) throw errors[0];
    if (unreachable > 0)
      log.warn(
        { count: unreachable, mtu },
        'containers keep their MTU until they are restarted, because changing it needs CAP_SYS_ADMIN',
      );
    for (const err of errors) log.warn({ err, mtu }, 'the MTU of a TAP could not be changed');
  }

  /** Whether an earlier run left the TAP open, so that it can be used in any namespace. */
  isHeld(name: string): boolean {
    return this.#options.descriptors.holds(name);
  }

  /**
   * Removes a TAP of an earlier run that is not open, and its veth pair. Works for TAPs that were left open
   * or are on this host; others are removed with their container. An interface that overlayd did not create
   * stays. Returns false if the TAP is busy; then try again.
   */
  async removeLeftover(name: string): Promise<boolean> {
    const { descriptors, log } = this.#options;
    const isHeld = descriptors.holds(name);
    if (isHeld) descriptors.drop(name);
    for (const fd of descriptors.take(name)) closeTapSync(fd, true);
    try {
      const hostEnd = findHostEnd(name);
      if (!isHeld) await removeLeftoverTap(name);
      if (hostEnd !== undefined) await deleteLink(hostEnd);
      return true;
    } catch (err) {
      log.warn({ err, tap: name }, 'a TAP of an earlier run could not be removed');
      return !(err instanceof OverlaydError && err.code === 'OVL_TAP_BUSY');
    }
  }
}
