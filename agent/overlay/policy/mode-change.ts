/**
 * Checks that a network can get a stricter mode, stored rules or encryption, and confirms that the hosts have
 * applied them.
 *
 * Policy believes source addresses because each port is bound to its container's. A TAP that machines share,
 * a static peer and a host that enforces nothing all break that.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { z } from 'zod';
import type { ResolvedNetwork } from '../../../proto/networks/resolve.ts';
import { isStricter } from '../../../proto/policy/declared.ts';
import type { PolicyMode } from '../../../proto/policy/declared.ts';
import type { StoredRules } from '../../../proto/policy/stored-rules.ts';
import type { StateNode } from '../../../proto/state/interface.ts';
import { Hash64 } from '../../../proto/state/records/hash.ts';
import { encodeNetwork } from '../../../proto/state/values/network.ts';
import { POLICY_MODE } from '../../../proto/state/wire/rpc.ts';
import type { ForwardingView } from '../../../proto/view/forwarding.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { listedHosts } from '../../platform/base/findings/limits.ts';
import type { Log } from '../../platform/base/log.ts';
import { SMALL_REQUESTS_AT_ONCE, TOTAL_TIMEOUT_MS, askHosts } from '../../cluster/gossip/ask-hosts.ts';
import type { HostAnswers } from '../../cluster/gossip/ask-hosts.ts';
import type { Gossip } from '../../cluster/gossip/gossip.ts';
import { PeerRpc } from '../../cluster/gossip/peer-rpc.ts';
import { definitionOf } from '../networks/definitions/definitions.ts';
import type { NetworkDefinitions } from '../networks/definitions/definitions.ts';
import { encryptionObstacle } from '../networks/protections/encryption.ts';
import { isSet, optionOf } from '../networks/options.ts';
import type { ModeChanges } from '../networks/commands/update-command.ts';
import type { PolicyCapability } from './hosts.ts';
import type { KeptRules } from './rule-store.ts';

export interface ModeChangeOptions {
  readonly self: string;
  readonly definitions: Pick<
    NetworkDefinitions,
    'resolve' | 'mustResolve' | 'usesOf' | 'otherUsersOfVni' | 'role'
  >;
  readonly state: Pick<StateNode, 'interested'>;
  readonly gossip: Pick<Gossip, 'send' | 'onMessages'>;
  /** Returns the test of whether a host is known to lack the capability. It may first read all members. */
  readonly lacking: (capability: PolicyCapability) => (host: string) => boolean;
  readonly rules: Pick<KeptRules, 'get'>;
  /** The name of this host's TAP for the whole network with this ID. */
  readonly sharedTap: (network: string) => string | undefined;
  readonly otherHosts: () => readonly string[];
  /** Whether a removed host may return with changes that no member has. */
  readonly mayHostsReturn: () => boolean;
  readonly isUp: (host: string) => boolean;
  readonly canEncrypt: (name: string) => boolean;
  readonly view: Pick<ForwardingView, 'participants'>;
  /** Whether a finding about the network with this ID ends only with its next revision. */
  readonly awaitsUpdate: (network: string) => boolean;
  readonly applied: () => Promise<void>;
  readonly log: Log;
}

const requestSchema = z.object({ network: z.string() });
/**
 * The mode, the digest of the stored rules and the encryption that the host's packet thread has applied.
 * All fields are absent if the host does not know the network.
 */
const reportSchema = z
  .object({
    mode: z.string(),
    rules: z.string(),
    tap: z.string(),
    encrypted: z.boolean(),
    canEncrypt: z.boolean(),
    egressVia: z.string(),
    /** The digest of the network's record. Absent if the host needs a new revision. */
    version: z.string(),
  })
  .partial();
type Report = z.infer<typeof reportSchema>;
type ReportTest = (report: Report) => boolean;

const CALL_MS = 1_000;
const CHECK_ATTEMPTS = 3;
const CONFIRM_MS = 5_000;
const REPEAT_MS = 50;

export class ModeChange implements ModeChanges {
  readonly #options: ModeChangeOptions;
  readonly #rpc: PeerRpc;
  #isClosed = false;

  constructor(options: ModeChangeOptions) {
    const { gossip, log } = options;
    this.#options = options;
    this.#rpc = new PeerRpc(POLICY_MODE, { send: (to, bytes) => gossip.send(to, bytes), log }, (request) =>
      this.#report(requestSchema.parse(request).network),
    );
    gossip.onMessages(this.#rpc);
  }

  /**
   * The hosts that exchange frames of the network, or are down and did so. A configuration may name only its
   * VNI.
   */
  attachedHosts(network: ResolvedNetwork): string[] {
    const { definitions, state } = this.#options;
    const strangers = definitions.otherUsersOfVni(network);
    const byVni = state.interested(network.value.vni).filter((host) => !strangers.has(host));
    return [...new Set([...definitions.usesOf(network).map(({ host }) => host), ...byVni])].sort();
  }

  async check(nameOrId: string, mode: PolicyMode): Promise<void> {
    const { definitions, lacking, rules } = this.#options;
    const resolved = definitions.mustResolve(nameOrId);
    const network = definitionOf(resolved);
    // `NetworkDefinitions.update` refuses a configured network, and only such a network has static peers.
    if (!isStricter(mode, optionOf(network, 'policy')) || resolved.definers.length > 0) return;
    const refusal = (obstacle: string, hint: string): OverlaydError =>
      new OverlaydError(
        'OVL_POLICY_OBSTACLE',
        `network "${network.name}" cannot have a policy mode: ${obstacle}`,
        { hint },
      );
    const hosts = this.attachedHosts(resolved);
    const old = hosts.filter(lacking('policy'));
    if (old.length > 0) {
      const obstacle = `the release of overlayd on ${listedHosts(old)} enforces no policy`;
      throw refusal(obstacle, 'Upgrade overlayd there, or stop the containers that use the network there.');
    }
    const stored = rules.get(network.name);
    if (stored !== undefined && stored.entries.length > 0) this.checkStoredRules(resolved, stored.rules);
    // The records do not show the TAPs of `--join-all`, and a host that is down cannot be asked.
    const { answers } = await this.#ask(hosts, network.id, CHECK_ATTEMPTS);
    const recorded = new Set(definitions.usesOf(resolved).flatMap((use) => (use.attached ? use.host : [])));
    const taps = hosts.filter((host) =>
      answers.has(host) ? answers.get(host)!.tap !== undefined : recorded.has(host),
    );
    if (taps.length === 0) return;
    throw refusal(
      `it has a shared TAP on ${listedHosts(taps)}, and machines on such a TAP can use any address`,
      `Run "overlayd networks detach ${network.name}" there, or remove its VNI from that host's configuration. A host with the setting "join-all" must first be restarted without it.`,
    );
  }

  /** Throws OverlaydError if a host on the network would ignore or misread these stored rules. */
  checkStoredRules(network: ResolvedNetwork, { hasDnsRules, hasEntryForAll }: StoredRules): void {
    if (hasEntryForAll) this.checkEntryForAll(network.value.name);
    const demand = (capability: PolicyCapability, fault: string): void => {
      const old = this.hostsWithout(network, capability);
      if (old.length === 0) return;
      throw new OverlaydError(
        'OVL_POLICY_OBSTACLE',
        `the release of overlayd on ${listedHosts(old)} ${fault} of network "${network.value.name}"`,
        { hint: 'Upgrade overlayd there, or stop the containers that use the network there, or use labels.' },
      );
    };
    demand('storedRules', 'would ignore the stored rules');
    if (hasDnsRules) demand('dnsRules', 'cannot read the stored dns: rules');
  }

  /** Throws OverlaydError if a host could not apply the entry `*` of the network with this name. */
  checkEntryForAll(network: string): void {
    const old = this.hostsWithoutEntryForAll(network);
    if (old.length === 0) return;
    throw new OverlaydError(
      'OVL_POLICY_OBSTACLE',
      `the release of overlayd on ${listedHosts(old)} cannot apply rules to all containers of network "${network}"`,
      { hint: 'Upgrade overlayd there, or use labels.' },
    );
  }

  /** A host that is not attached counts too, because a job may start and end there before any report. */
  hostsWithoutEntryForAll(network: string): string[] {
    return this.#othersOn(network).filter(this.#options.lacking('entryForAll'));
  }

  hostsWithout(network: ResolvedNetwork, capability: PolicyCapability): string[] {
    return this.attachedHosts(network).filter(this.#options.lacking(capability));
  }

  confirm(id: string): Promise<string[]> {
    const network = this.#options.definitions.mustResolve(id);
    const mode = optionOf(definitionOf(network), 'policy');
    const isOld = this.#options.lacking('policy');
    const hosts = this.#users(network).filter((host) => mode !== 'off' || !isOld(host));
    return this.#unconfirmed(hosts, network.id, (report) => report.mode === mode, isOld);
  }

  /** Like `confirm`, for the stored rules that this host has now. An older host has nothing to confirm. */
  confirmRules(network: ResolvedNetwork): Promise<string[]> {
    const digest = this.#digestOf(network.value.name);
    const isOld = this.#options.lacking('storedRules');
    const hosts = this.#users(network).filter((host) => !isOld(host));
    return this.#unconfirmed(hosts, network.id, (report) => report.rules === digest);
  }

  async checkEncryption(network: ResolvedNetwork): Promise<void> {
    const { name, encrypted } = network.value;
    // `NetworkDefinitions.update` refuses a configured network.
    if (encrypted || network.definers.length > 0) return;
    const hosts = this.#users(network);
    const old = hosts.filter(this.#options.lacking('encryptsInPlace'));
    if (old.length > 0) {
      const obstacle = `the release of overlayd on ${listedHosts(old)} cannot encrypt a network that is in use`;
      throw encryptionObstacle(name, obstacle, 'Upgrade overlayd there.');
    }
    const { answers } = await this.#ask(hosts, network.id, CHECK_ATTEMPTS);
    const unable = hosts.filter((host) => answers.get(host)?.canEncrypt === false);
    if (unable.length === 0) return;
    throw encryptionObstacle(
      name,
      `overlayd on ${listedHosts(unable)} has no keyring, or runs 0.6.0 or earlier with several packet threads`,
      'Close the cluster with "overlayd init --adopt", or give all hosts the setting "keyring". Upgrade a host with several packet threads, or remove the setting "workers" there.',
    );
  }

  /** Every host must confirm, because one that is cut off can start its first container on the network. */
  async confirmEncryption(id: string): Promise<string[]> {
    const { self, definitions, lacking } = this.#options;
    const hosts = [self, ...this.#othersOn(definitions.mustResolve(id).value.name)];
    return this.#unconfirmed(hosts, id, (report) => report.encrypted === true, lacking('encryptsInPlace'));
  }

  /** Like `confirmEncryption`. An older host always behaves as without the option. */
  confirmEgressHosts(id: string): Promise<string[]> {
    const { self, definitions, lacking } = this.#options;
    const network = definitionOf(definitions.mustResolve(id));
    const [list, isOld] = [optionOf(network, 'egressVia'), lacking('egressHosts')];
    const hosts = [self, ...this.#othersOn(network.name)].filter(
      (host) => isSet('egressVia', list) || !isOld(host),
    );
    return this.#unconfirmed(hosts, id, (report) => report.egressVia === list, isOld);
  }

  async isAgreed(network: ResolvedNetwork): Promise<boolean> {
    if (this.#options.mayHostsReturn()) return false;
    const version = versionOf(network);
    const hosts = [this.#options.self, ...this.#othersOn(network.value.name)];
    const { answers } = await this.#ask(hosts, network.id, 1);
    return hosts.every((host) => answers.get(host)?.version === version);
  }

  close(): void {
    this.#isClosed = true;
    this.#rpc.close();
  }

  /** Hosts that only route to the network, or open its mesh ports, also send and judge its frames. */
  #users(network: ResolvedNetwork): string[] {
    const { self, state } = this.#options;
    return [
      ...new Set([self, ...this.attachedHosts(network), ...state.interested(network.value.vni)]),
    ].sort();
  }

  /** The other hosts that may use the network of this name. */
  #othersOn(name: string): string[] {
    const { definitions, otherHosts } = this.#options;
    return otherHosts().filter((host) => definitions.role.mayUse(name, host));
  }

  /** Only a report that passes the test confirms. Hosts that are down or too old are not awaited. */
  async #unconfirmed(
    hosts: readonly string[],
    network: string,
    test: ReportTest,
    isOld: (host: string) => boolean = () => false,
  ): Promise<string[]> {
    const missing = new Set(hosts);
    const endMs = monotonicMs() + CONFIRM_MS;
    let due = hosts.filter((host) => !isOld(host));
    while (due.length > 0 && monotonicMs() < endMs && !this.#isClosed) {
      const { answers, unanswered } = await this.#ask(due, network, 1, endMs - monotonicMs());
      for (const [host, report] of answers) if (test(report)) missing.delete(host);
      due = due.filter((host) => missing.has(host) && unanswered.get(host) !== 'host-down');
      if (due.length > 0) await sleep(REPEAT_MS);
    }
    return [...missing];
  }

  #ask(
    hosts: readonly string[],
    network: string,
    attempts: number,
    totalMs: number = TOTAL_TIMEOUT_MS,
  ): Promise<HostAnswers<Report>> {
    const { self, isUp } = this.#options;
    return askHosts(hosts, {
      stateOf: (host) => (host === self || isUp(host) ? 'answers' : 'host-down'),
      ask: async (host) =>
        host === self
          ? this.#report(network)
          : reportSchema.safeParse(await this.#rpc.call(host, { network }, CALL_MS, attempts)).data,
      atOnce: SMALL_REQUESTS_AT_ONCE,
      totalMs,
    });
  }

  async #report(id: string): Promise<Report> {
    const { definitions, sharedTap, view, awaitsUpdate, applied } = this.#options;
    const resolved = definitions.resolve(id);
    if (resolved === undefined) return {};
    const network = definitionOf(resolved);
    const rules = this.#digestOf(network.name);
    const canEncrypt = this.#options.canEncrypt(network.name);
    const row = [...view.participants()].find(({ own }) => own.vni === network.vni)?.own;
    const encrypted = network.encrypted && (row === undefined || (row.encrypted && canEncrypt));
    const version = awaitsUpdate(network.id) ? undefined : versionOf(resolved);
    await applied();
    const [mode, egressVia] = [optionOf(network, 'policy'), optionOf(network, 'egressVia')];
    return { mode, egressVia, rules, tap: sharedTap(id), encrypted, canEncrypt, version };
  }

  #digestOf(network: string): string | undefined {
    return this.#options.rules.get(network)?.digest.toString(16);
  }
}

function versionOf({ made, value }: ResolvedNetwork): string {
  return new Hash64()
    .bytes(encodeNetwork(made ?? value))
    .finish()
    .toString(16);
}
