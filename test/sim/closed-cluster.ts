/** A simulated closed cluster with real cryptography, for scenarios. */
import { ready } from '../../agent/platform/crypto/ed25519.ts';
import type { Refusal } from '../../proto/enrolment/interface.ts';
import { testSeed } from '../seed.ts';
import { realIdentity } from './cheap-identity.ts';
import { ClosedHost, areTogether } from './closed-host.ts';
import type { ClosedHostOptions } from './closed-host.ts';
import { Simulation } from './simulation.ts';

await ready;

const LOOK_EVERY_MS = 100;

export class ClosedCluster {
  readonly sim: Simulation;

  constructor(seed = testSeed()) {
    this.sim = new Simulation(seed);
  }

  /** A host that is not a member yet. */
  add(name: string, options: Partial<ClosedHostOptions> = {}): ClosedHost {
    const { ip } = this.sim.addressOf(this.sim.nodes.length + 1);
    return new ClosedHost(this.sim, { name, ip, identity: realIdentity(name), ...options });
  }

  /** The first host founds the cluster, and each of the others is invited by the one before it. */
  chain<const Names extends readonly string[]>(...names: Names): { [Index in keyof Names]: ClosedHost } {
    const hosts = names.map((name) => this.add(name));
    hosts[0]!.found();
    for (const [i, host] of hosts.slice(1).entries()) this.admit(host, hosts[i]!);
    if (!this.together(hosts)) throw new Error('the cluster did not form');
    return hosts as { [Index in keyof Names]: ClosedHost };
  }

  admit(host: ClosedHost, inviter: ClosedHost): void {
    const outcome = this.join(host, inviter.invite().token);
    if (outcome !== 'joined') throw new Error(`${host.name} was not admitted: ${JSON.stringify(outcome)}`);
  }

  join(host: ClosedHost, token: string): 'joined' | 'unanswered' | Refusal {
    host.join(token);
    return this.outcomeOf(host);
  }

  outcomeOf(host: ClosedHost): 'joined' | 'unanswered' | Refusal {
    const isOver = (): boolean =>
      host.enrolment.joining === undefined || host.enrolment.joining.refusal !== undefined;
    if (!this.until(isOver, 30_000)) return 'unanswered';
    return host.enrolment.joining?.refusal ?? 'joined';
  }

  /** All times are simulated. */
  until(isReached: () => boolean, withinMs: number): boolean {
    return this.sim.runUntil(isReached, withinMs, LOOK_EVERY_MS);
  }

  together(hosts: readonly ClosedHost[], withinMs = 45_000): boolean {
    return this.until(() => areTogether(hosts), withinMs);
  }

  partition(...groups: readonly (readonly ClosedHost[])[]): void {
    this.sim.network.heal();
    this.sim.network.partition(groups.map((group) => group.map(({ node }) => node.addr.ip)));
  }
}
