/**
 * Reports the networks that Podman created without encryption, and without being told to, in a cluster that
 * has encrypted networks. A misspelt name, a Quadlet without `NetworkName` and an option that Podman's Docker
 * API dropped all end that way.
 */
import { z } from 'zod';
import { NETWORKS_MAX } from '../../../proto/networks/registry.ts';
import type { NetworkSpec, Networks } from '../../overlay/networks/interface.ts';
import { encryptCommand } from '../../overlay/networks/options.ts';
import { limited } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import type { Log } from '../../platform/base/log.ts';
import { didYouMean } from '../../platform/config/nearest.ts';
import { StateFile, listUnder } from '../../platform/store/state-file.ts';
import type { StateFormat } from '../../platform/store/state-file.ts';

const FILE: StateFormat<readonly string[]> = {
  name: 'podman-unencrypted.json',
  subject: 'the list of unencrypted networks that Podman created',
  ...listUnder('networks', z.array(z.string()).max(NETWORKS_MAX)),
  writing: 'best-effort',
  ifDamaged: 'ignore',
};
/** Quadlet puts this before the name of a `.network` file. */
const QUADLET_PREFIX = 'systemd-';

type KnownNetworks = Pick<Networks, 'find' | 'list'>;

export class UnencryptedNetworks {
  readonly #networks: KnownNetworks;
  readonly #file: StateFile<readonly string[]>;
  readonly #log: Log;
  #ids: readonly string[];

  constructor(stateDir: string, networks: KnownNetworks, log: Log) {
    this.#networks = networks;
    this.#file = new StateFile(stateDir, FILE, log);
    this.#log = log;
    this.#ids = this.#file.read();
  }

  /** Call after Podman has created a network that the cluster did not have. */
  noteCreated({ name, encrypted }: NetworkSpec): void {
    const network = this.#networks.find(name);
    if (encrypted !== undefined || network?.encrypted !== false || this.#encryptedNames().length === 0)
      return;
    this.#store([...this.#ids, network.id]);
    const { what, cure } = this.#findingOf(name);
    this.#log.warn({ network: name }, `${what}. ${cure}`);
  }

  /** Call after any request for a network. One that names `encrypted=false` confirms the network as it is. */
  noteRequested({ name, encrypted }: NetworkSpec): void {
    const confirmed = encrypted === false ? this.#networks.find(name)?.id : undefined;
    if (confirmed !== undefined && this.#ids.includes(confirmed))
      this.#store(this.#ids.filter((id) => id !== confirmed));
  }

  findings(): Finding[] {
    const networks = this.#ids.flatMap((id) => this.#networks.find(id) ?? []);
    return limited(networks.flatMap(({ name, encrypted }) => (encrypted ? [] : this.#findingOf(name))));
  }

  #store(ids: readonly string[]): void {
    this.#ids = ids.filter((id) => this.#networks.find(id) !== undefined);
    this.#file.write(this.#ids);
  }

  #encryptedNames(): string[] {
    return this.#networks.list().flatMap(({ name, encrypted }) => (encrypted ? name : []));
  }

  #findingOf(name: string): Finding {
    const isQuadlet = name.startsWith(QUADLET_PREFIX);
    const guess = didYouMean(isQuadlet ? name.slice(QUADLET_PREFIX.length) : name, this.#encryptedNames());
    const other = isQuadlet ? 'set NetworkName= in the Quadlet' : 'create it again with the right name';
    return {
      check: 'unencrypted-network',
      severity: 'warn',
      what: `Podman created the new unencrypted network "${name}" in a cluster that has encrypted networks${guess}`,
      cure:
        `If that is intended, run "overlayd networks create ${name} --opt encrypted=false" on this host. ` +
        `Otherwise run ${encryptCommand(name)}, or remove it with "podman network rm ${name}" and "overlayd networks rm ${name}", and ${other}.`,
    };
  }
}
