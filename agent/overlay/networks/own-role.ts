/**
 * Tells what this host may do with networks, and refuses the rest with the names of the administrators. The
 * other hosts ignore what a worker may not write, so without these refusals it would differ from them.
 */
import type { GrantedNetworks } from '../../../proto/state/grant.ts';
import { quoted } from '../../platform/base/shell.ts';
import {
  checkAdministrator,
  checkGranted,
  grantCommand,
  onAdministrator,
} from '../../cluster/identity/worker-refusal.ts';
import type { RoleParts } from '../../cluster/identity/worker-refusal.ts';
import type { NetworkSpec } from './interface.ts';
import { NETWORK_OPTIONS } from './options.ts';

export class OwnRole {
  readonly #parts: RoleParts;

  constructor(parts: RoleParts) {
    this.#parts = parts;
  }

  get isWorker(): boolean {
    return this.#parts.state.rights.isWorker(this.#parts.self);
  }

  /** Undefined for an administrator. */
  get networks(): GrantedNetworks | undefined {
    return this.#parts.state.rights.networksOf(this.#parts.self);
  }

  /** Whether this host, or the given one, may use the network of this name. */
  mayUse(name: string, host = this.#parts.self): boolean {
    return this.#parts.state.rights.mayUseNetwork(host, name);
  }

  /** Throws OverlaydError unless this host may use the network of this name. */
  checkUse(name: string): void {
    checkGranted(this.#parts, name);
  }

  /** Throws OverlaydError on a worker. `what` follows "cannot". */
  checkAdministrator(what: string): void {
    checkAdministrator(this.#parts, what);
  }

  /** Throws OverlaydError on a worker. A runtime may have asked, so the hint has a command of overlayd. */
  checkCreate(spec: NetworkSpec): void {
    const grant = grantCommand(this.#parts.self, spec.name);
    const use = this.mayUse(spec.name)
      ? ''
      : ` If this host is to use the network, also run "${grant}" there.`;
    checkAdministrator(this.#parts, `create network "${spec.name}"`, this.advice(createCommand(spec)) + use);
  }

  /** The sentence that tells how this worker gets the network of this name. */
  grantAdvice(name: string): string {
    return this.advice(grantCommand(this.#parts.self, name));
  }

  /** The sentence that names the administrators on which to run a command. */
  advice(command?: string): string {
    return onAdministrator(this.#parts, command);
  }
}

/** The labels of Docker's driver stay, because Compose refuses a network that overlayd has mirrored. */
export function createCommand(spec: NetworkSpec): string {
  const flag = (name: string, ...values: (string | number | undefined)[]): string[] =>
    values.flatMap((value) => (value === undefined ? [] : `--${name} ${quoted(`${value}`)}`));

  const parts = [
    `overlayd networks create ${spec.name}`,
    ...flag('subnet', spec.subnet, spec.subnet6),
    ...flag('gateway', spec.gateway, spec.gateway6),
    ...flag('vni', spec.vni),
    ...flag('mtu', spec.mtu),
  ];
  if (spec.encrypted !== undefined) parts.push(spec.encrypted ? '--encrypted' : '--opt encrypted=false');
  if (spec.internal === true) parts.push('--internal');

  for (const [key, value] of Object.entries(spec.labels ?? {})) {
    const option = Object.values(NETWORK_OPTIONS).find(({ label }) => label === key);
    if (option === undefined || option.isDriverOnly) parts.push(...flag('label', `${key}=${value}`));
    else parts.push(...flag('opt', `${option.name}=${value}`));
  }

  return parts.join(' ');
}
