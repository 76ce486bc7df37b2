/**
 * A closed cluster that replaces its hosts for years. Some hosts are real, and run gossip, enrolment and key
 * rotation. The others are modelled by their keys: a real host publishes their admissions, and their copies
 * of its own vote.
 */
import { fromHex, toHex } from '../../proto/bytes.ts';
import { ADMISSION_FLAG, signAdmission } from '../../proto/enrolment/admission.ts';
import { voteRecord } from '../../proto/enrolment/checkpoints.ts';
import type { Host } from '../../proto/enrolment/interface.ts';
import type { Signer } from '../../proto/signing.ts';
import { TABLE } from '../../proto/state/interface.ts';
import { fakeSigner } from '../proto/state/fake-identity.ts';
import { cheapIdentity } from './cheap-identity.ts';
import { ClosedCluster } from './closed-cluster.ts';
import { HOUR_MS } from './closed-host.ts';
import type { ClosedHost } from './closed-host.ts';
import { withRemovedHosts } from './old-history.ts';

export interface FleetHost extends Host {
  readonly signer: Signer;
  readonly real?: ClosedHost;
}

export const DAY_MS = 24 * HOUR_MS;
const SETTLE_MS = 180_000;

export class Fleet {
  readonly cluster: ClosedCluster;
  /** By name, oldest first. */
  readonly members = new Map<string, FleetHost>();
  /** The real hosts that were removed. */
  readonly removed: ClosedHost[] = [];
  /** The largest state of any member so far, in bytes. */
  peakBytes = 0;
  /** The largest share of any limit that was in use. */
  peakShare = 0;
  #skippedMs = 0;
  /** The admissions of modelled hosts since the last run. */
  readonly #recent: { name: string; issuer: ClosedHost; publish(): void }[] = [];

  constructor(seed: number, founder: string) {
    this.cluster = new ClosedCluster(seed);
    this.#addReal(founder).found();
  }

  get real(): ClosedHost[] {
    return [...this.members.values()].flatMap(({ real }) => real ?? []);
  }

  get running(): ClosedHost[] {
    return this.real.filter(({ node }) => node.isRunning);
  }

  keyOf(name: string): string {
    return toHex(this.#signerOf(name).publicKey);
  }

  join(name: string, issuer: ClosedHost): ClosedHost {
    const host = this.#addReal(name);
    const outcome = this.cluster.join(host, issuer.invite({ ttlMs: 90 * DAY_MS }).token);
    if (outcome !== 'joined') throw new Error(`${name} was not admitted: ${JSON.stringify(outcome)}`);
    return host;
  }

  model(name: string, issuer: ClosedHost): void {
    const [signer, keyHex] = [this.#signerOf(name), this.keyOf(name)];
    const { state } = issuer;
    const stamp = Math.max(Math.floor(state.clock.read()), state.revocations.latestStamp() + 1);
    const content = { name, keyHex, stamp, flags: ADMISSION_FLAG.ephemeral, clusterId: issuer.saved!.id };
    const { hex } = signAdmission(content, issuer.signer);
    const publish = (): void =>
      issuer.do((_enrolment, now) =>
        issuer.state.put(now, 0, TABLE.admission, fromHex(keyHex), fromHex(hex)),
      );
    publish();
    this.#recent.push({ name, issuer, publish });
    this.members.set(name, { name, keyHex, signer });
  }

  remove({ name, keyHex, real }: FleetHost, keeper: ClosedHost): void {
    real?.node.crash();
    keeper.do((enrolment, now) => enrolment.revoke(now, { action: 'revoke', name, keyHex }));
    this.members.delete(name);
    if (real !== undefined) this.removed.push(real);
  }

  /** Restarts the keeper with the history of many more removals. */
  removeMany(keeper: ClosedHost, count: number): void {
    // A real issuer stores an admission at once. The modelled ones must be stored before the restart too.
    this.run(100, keeper);
    this.settle();
    this.skip(DAY_MS);
    keeper.saved = withRemovedHosts(keeper.saved!, keeper, count, Math.floor(keeper.state.clock.read()));
    keeper.restart();
    this.settle();
  }

  /** Lets the history become old enough, and the members vote. */
  wait(carrier: ClosedHost): void {
    this.skip(2 * DAY_MS);
    for (let i = 0; i < 15; i++) this.run(1_000, carrier);
    this.settle();
  }

  /** Advances all dates and the ages of revocations, without the cost of simulating that time. */
  skip(ms: number): void {
    this.#skippedMs += ms;
    for (const node of this.cluster.sim.nodes) node.wallOffsetMs += ms;
    for (const { revocations } of this.running.map(({ state }) => state))
      for (const each of revocations.list()) revocations.ages.note(each, revocations.ages.of(each) + ms);
  }

  /** Runs the cluster, lets the modelled members vote like `carrier`, and measures the state. */
  run(ms: number, carrier: ClosedHost): void {
    this.cluster.sim.run(ms);
    // A real issuer stores an admission before it publishes it. The model only publishes, so a checkpoint
    // withdraws a record that its issuer has not read yet.
    const withdrawn = this.#recent
      .splice(0)
      .filter(({ name, issuer }) => this.members.has(name) && this.running.includes(issuer))
      .filter(({ name, issuer }) => !issuer.members.includes(name));
    for (const each of withdrawn) each.publish();
    if (withdrawn.length > 0) this.cluster.sim.run(ms);
    this.#vote(carrier);
    for (const host of this.running) {
      this.peakBytes = Math.max(this.peakBytes, stateBytes(host));
      for (const { used, max } of host.enrolment.limits())
        this.peakShare = Math.max(this.peakShare, used / max);
      host.events.length = 0;
    }
  }

  /**
   * Waits until the running hosts have exactly the expected members, and one gossip key. Throws if they never
   * do.
   */
  settle(): void {
    const hosts = this.running;
    const names = [...this.members.keys()].sort().join();
    const isSettled = (host: ClosedHost): boolean =>
      host.members.join() === names &&
      host.hasOnlyFitKeys &&
      host.keys[0] === hosts[0]!.keys[0] &&
      hosts.every(({ name }) => host.node.stateOf(name) === 'alive');
    if (this.cluster.until(() => hosts.every(isSettled), SETTLE_MS)) return;
    const states = hosts.map(({ name, members, enrolment, keys }) => ({
      name,
      members: members.length,
      checkpoints: enrolment.checkpoints,
      keys,
      disputes: enrolment.disputes(),
    }));
    throw new Error(`the ${this.members.size} members do not agree: ${JSON.stringify(states)}`);
  }

  #signerOf(name: string): Signer {
    return fakeSigner(`${name}/${this.cluster.sim.seed}`);
  }

  #addReal(name: string): ClosedHost {
    const real = this.cluster.add(name, { identity: cheapIdentity(`${name}/${this.cluster.sim.seed}`) });
    // The clocks of the hosts differ by up to a minute.
    real.node.wallOffsetMs = this.#skippedMs + (Number.parseInt(real.keyHex.slice(0, 4), 16) % 60_000);
    this.members.set(name, { name, keyHex: real.keyHex, signer: real.signer, real });
    return real;
  }

  #vote(carrier: ClosedHost): void {
    const { state, enrolment } = carrier;
    const number = enrolment.checkpoints + 1;
    const carried = [...state.records(0, TABLE.checkpointVote)].filter(({ owner }) => owner === carrier.name);
    const ownKey = toHex(voteRecord({ number, hash: '' }, carrier.signer, false)[0]);
    const own = carried.find(({ key, value }) => toHex(key) === ownKey && value.at(-1) === 0);
    carrier.do((_enrolment, now) => {
      if (own === undefined) {
        for (const { key } of carried)
          if (!toHex(key).startsWith(carrier.keyHex)) state.delete(now, 0, TABLE.checkpointVote, key);
        return;
      }
      const hash = toHex(own.value.subarray(0, 32));
      for (const { signer, real } of this.members.values())
        if (real === undefined)
          state.put(now, 0, TABLE.checkpointVote, ...voteRecord({ number, hash }, signer, false));
    });
  }
}

/** What a host stores about members: its ledger, revocations and pins, and the records of all hosts. */
function stateBytes({ saved, state }: ClosedHost): number {
  const tables = [TABLE.admission, TABLE.revocation, TABLE.invitation, TABLE.checkpointVote];
  const records = tables.flatMap((table) => [...state.records(0, table), ...state.hiddenRecords(0, table)]);
  return (
    JSON.stringify([
      saved,
      state.bans(),
      Array.from(state.identities.pins(), ({ name, keyHex }) => name + keyHex),
    ]).length +
    [...state.revocations.saved().map(({ bytes }) => bytes), ...records.map(({ value }) => value)].reduce(
      (sum, bytes) => sum + bytes.length,
      0,
    )
  );
}
