/**
 * Manages this host's TAPs for whole networks, to which containers are attached (macvlan): created on
 * request, or for all networks (--join-all). `attached.json` is written before a TAP is created and after it
 * was removed, so that no TAP is forgotten after a crash.
 */
import { OverlaydError } from '../../../platform/base/errors.ts';
import { isInterfaceName } from '../../../platform/io/ifreq.ts';
import type { TapPorts } from './tap-ports.ts';
import type { NetworkDefinition } from '../interface.ts';
import type { JoinedNetwork, JoinedNetworks } from './joined.ts';
import type { StoredTap, AttachedFile } from './attached-file.ts';

export interface NetworkTapsOptions {
  readonly joined: JoinedNetworks;
  readonly attachedFile: Pick<AttachedFile, 'write'>;
  readonly ports: TapPorts;
  readonly macQuota: number;
}

interface OpenNetworkTap {
  readonly index: number;
  readonly tap: string;
  readonly byHand: boolean;
  /** Undefined if the TAP could not be opened, or was deleted. */
  port: number | undefined;
}

export class NetworkTaps {
  readonly #options: NetworkTapsOptions;
  /** The key is the network's index in the data path. */
  readonly #taps = new Map<number, OpenNetworkTap>();
  /** The TAPs of an earlier run whose networks cannot be joined yet. */
  #waiting: readonly StoredTap[] = [];

  constructor(options: NetworkTapsOptions) {
    this.#options = options;
  }

  has(index: number): boolean {
    return this.#taps.has(index);
  }

  tapOf(index: number): string | undefined {
    return this.#taps.get(index)?.tap;
  }

  isTap(name: string): boolean {
    return [...this.#taps.values()].some(({ tap }) => tap === name);
  }

  /** Opens the TAP of a network. Throws OverlaydError and then leaves nothing behind. */
  open(network: JoinedNetwork, tap: string, byHand: boolean): void {
    const { index } = network;
    const attached: OpenNetworkTap = { index, tap, byHand, port: undefined };
    this.#taps.set(index, attached);
    try {
      this.#save();
      attached.port = this.#openPort(network, tap);
    } catch (error) {
      this.#taps.delete(index);
      this.#save();
      throw error;
    }
    this.#options.joined.setTap(index, tap, byHand);
  }

  /**
   * Restores a TAP of an earlier run. If the TAP cannot be opened, this keeps its record and throws
   * OverlaydError.
   */
  restore(network: JoinedNetwork, { tap, byHand }: StoredTap): void {
    const { index } = network;
    const attached: OpenNetworkTap = { index, tap, byHand, port: undefined };
    this.#taps.set(index, attached);
    this.#options.joined.setTap(index, tap, byHand);
    attached.port = this.#openPort(network, tap);
    this.#options.joined.setTap(index, tap, byHand);
  }

  /**
   * Throws OverlaydError if the file cannot be written. Call this before a command's `close`, which removes
   * the TAP before it writes the file.
   */
  checkWritable(): void {
    this.#save();
  }

  /** Throws OverlaydError if the file cannot be written; then the record is kept. */
  async close(index: number): Promise<void> {
    const attached = this.#taps.get(index);
    if (attached === undefined) return;
    const { joined, ports } = this.#options;
    const { port, tap } = attached;
    attached.port = undefined;
    joined.setTap(index, undefined, false);
    if (port === undefined) await ports.removeLeftover(tap);
    else await ports.close(port);
    this.#taps.delete(index);
    try {
      this.#save();
    } catch (error) {
      this.#taps.set(index, attached);
      throw error;
    }
  }

  /**
   * Records that the TAP of this port was deleted. Returns its name, or undefined if the port is not that of
   * a network's TAP.
   */
  markDeleted(port: number): string | undefined {
    const attached = [...this.#taps.values()].find((each) => each.port === port);
    if (attached !== undefined) attached.port = undefined;
    return attached?.tap;
  }

  get waiting(): readonly StoredTap[] {
    return this.#waiting;
  }

  set waiting(waiting: readonly StoredTap[]) {
    this.#waiting = waiting;
    this.#save();
  }

  #openPort(network: JoinedNetwork, name: string): number {
    const { ports, macQuota } = this.#options;
    return ports.open(network, { name, macQuota, reflect: true }).port;
  }

  #save(): void {
    const { joined, attachedFile } = this.#options;
    const attached = [...this.#taps.values()].flatMap(({ index, tap, byHand }) => {
      const network = joined.byIndex(index);
      return network === undefined ? [] : [{ network: network.id, tap, byHand }];
    });
    attachedFile.write([...attached, ...this.#waiting]);
  }
}

/**
 * Returns the requested name of the TAP, or the default name. Throws OverlaydError if the name is invalid.
 */
export function tapFor({ vni }: NetworkDefinition, wanted: string | undefined): string {
  const tap = wanted ?? `ov${vni}`;
  // Docker interprets a dot as a VLAN.
  if (isInterfaceName(tap) && !tap.includes('.')) return tap;
  throw new OverlaydError('OVL_TAP_NAME', `"${tap}" is not a valid TAP name`, {
    hint: 'Set --tap to 1 to 15 letters, digits, dashes or underscores.',
    exitCode: 2,
  });
}
