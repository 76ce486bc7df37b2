/** A simulated closed cluster in which every host runs the keeper of the ephemeral hosts. */
import { EphemeralKeeper } from '../../agent/overlay/removal/ephemeral-keeper.ts';
import { keeperHost } from '../../agent/overlay/removal/keeper-host.ts';
import type { KeeperHost } from '../../agent/overlay/removal/keeper-host.ts';
import { OwnRemoval } from '../../agent/overlay/removal/own-removal.ts';
import { recordingLog } from '../agent/recording-log.ts';
import { cheapIdentity } from './cheap-identity.ts';
import { ClosedCluster } from './closed-cluster.ts';
import type { ClosedHost, ClosedHostOptions } from './closed-host.ts';

export const TIMEOUT_MS = 300_000;

export class EphemeralFleet extends ClosedCluster {
  /** Each removal, as "KEEPER removes HOST". */
  readonly removals: string[] = [];
  readonly #keepers = new Map<ClosedHost, EphemeralKeeper>();
  readonly #options: Partial<ClosedHostOptions>;

  /** `options` apply to every host. */
  constructor(options: Partial<ClosedHostOptions> = {}) {
    super();
    this.#options = options;
    this.#step();
  }

  /** A new machine with a new key, which is not a member yet. */
  start(name: string, capabilities = 0): ClosedHost {
    const host = this.add(name, {
      ...this.#options,
      identity: cheapIdentity(`${name} ${this.#keepers.size}`),
      capabilities,
    });
    const remove = (other: string): void => this.#hostOf(host).remove(other);
    const members: KeeperHost['members'] = () => this.#hostOf(host).members();
    this.#keepers.set(
      host,
      new EphemeralKeeper(
        {
          name,
          members,
          remove,
          isNameWanted: (now, key) => host.enrolment.isNameWanted(now, key),
          confirmSilence: (now, member) => host.enrolment.confirmSilence(now, member),
          outdatedHosts: (now) => host.node.swim.outdatedHosts(now),
        },
        () => TIMEOUT_MS,
        recordingLog().log,
      ),
    );
    return host;
  }

  /** Founds the cluster. Returns its hosts in the order of their keys. */
  permanent(count: number): ClosedHost[] {
    const hosts = Array.from({ length: count }, (_, i) => this.start(`p${i}`));
    hosts[0]!.found();
    for (const host of hosts.slice(1)) this.admit(host, hosts[0]!);
    if (!this.together(hosts)) throw new Error('the cluster did not form');
    return hosts.sort((a, b) => (a.keyHex < b.keyHex ? -1 : 1));
  }

  /** Starts a host, and lets it join with the token. */
  vm(name: string, token: string): ClosedHost {
    const host = this.start(name);
    const outcome = this.join(host, token);
    if (outcome !== 'joined') throw new Error(`${name} was not admitted: ${JSON.stringify(outcome)}`);
    this.sim.run(3_000);
    return host;
  }

  keeperOf(host: ClosedHost): EphemeralKeeper {
    return this.#keepers.get(host)!;
  }

  /** Runs the host's own check once a second. Returns whether it has found its removal in this time. */
  findsOwnRemoval(host: ClosedHost, token: string, withinMs: number): boolean {
    const own = new OwnRemoval(host.enrolment, host.state);
    return this.sim.runUntil(() => host.do((_enrolment, now) => own.check(now, token)), withinMs, 1_000);
  }

  #hostOf(host: ClosedHost): KeeperHost {
    const remove = (name: string): void => {
      const { keyHex } = host.enrolment.members().get(name)!;
      host.do((enrolment, now) => enrolment.revoke(now, { action: 'revoke', name, keyHex }));
      this.removals.push(`${host.name} removes ${name}`);
    };
    return keeperHost({
      node: host.enrolment,
      swim: host.node.swim,
      state: host.state,
      removal: { removeAbsent: remove },
    });
  }

  #step(): void {
    for (const [{ node }, keeper] of this.#keepers)
      if (node.isRunning && !node.isPaused) keeper.step(this.sim.now);
    this.sim.after(1_000, () => this.#step());
  }
}
