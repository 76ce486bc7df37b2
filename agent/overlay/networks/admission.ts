/**
 * The part of networks in the admission of a host: an issuer describes the cluster's networks, and a newcomer
 * makes its own networks, ports and address pools give way to them. proto/networks/admission.ts has the rules
 * for definitions.
 */
import type { NetworkPort, Objection } from '../../../proto/enrolment/interface.ts';
import { isSameLineage } from '../../../proto/ipam/allocation.ts';
import type { PoolView } from '../../../proto/ipam/state/view.ts';
import { decodeSurvey, encodeSurvey, findClashes, madeOf } from '../../../proto/networks/admission.ts';
import type { Clash, Survey, SurveyedPool } from '../../../proto/networks/admission.ts';
import type { EncryptionRule } from '../../../proto/networks/configured-encryption.ts';
import { lostProtectionText } from '../../../proto/networks/protections.ts';
import { configuredId, subnetsOf } from '../../../proto/networks/resolve.ts';
import type { ResolvedNetwork } from '../../../proto/networks/resolve.ts';
import type { State } from '../../../proto/state/replica/state.ts';
import type { NetworkValue } from '../../../proto/state/values/network.ts';
import type { GrantableNetwork } from '../../cluster/enrolment/roles.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { Log } from '../../platform/base/log.ts';
import { setting } from '../../platform/base/setting.ts';
import type { NetworkDefinitions } from './definitions/definitions.ts';
import type { ConfiguredEncryption } from './local/configured-encryption.ts';
import type { JoinedNetworks } from './local/joined.ts';
import { egressHostsOf } from './egress-via.ts';
import { optionOf } from './options.ts';
import { describeUse, withCounts } from './definitions/uses.ts';
import type { ReceivedCounts } from './local/received-counts.ts';
import type { NetworkUse } from './schemas.ts';

/** An address pool of this host. */
interface Pool {
  readonly network: { readonly id: string; readonly name: string; readonly vni: number };
  readonly family: 4 | 6;
  readonly pool: { readonly view: PoolView; readonly space: { readonly used: ReadonlySet<bigint> } };
}

export interface AdmissionParts {
  readonly self: string;
  readonly state: Pick<State, 'dropUnsent'>;
  readonly definitions: NetworkDefinitions;
  readonly joined: Pick<JoinedNetworks, 'announce' | 'endpointCount'>;
  readonly encryption: ConfiguredEncryption;
  readonly receivedCounts: Pick<ReceivedCounts, 'of'>;
  readonly addresses: {
    pools(): readonly Pool[];
    reset(pool: Pool): void;
    giveUp(pool: Pool): void;
    expect(pool: SurveyedPool): void;
  };
  readonly portLossesOn: (network: string) => GrantableNetwork['portLosses'];
  /** Forgets the changes of service ports on the networks that the cluster has. Throws OverlaydError. */
  readonly yieldPorts: (isShared: (network: string) => boolean) => void;
  /** The same for stored rules, which belong to the name of a network. */
  readonly yieldRules: (isShared: (name: string) => boolean) => void;
  readonly log: Log;
}

const SHOWN_MAX = 5;

export class NetworkAdmission implements NetworkPort {
  /** One sentence for each network that this run has set aside. */
  readonly notices: string[] = [];
  readonly #parts: AdmissionParts;
  /** The survey to which this host has just yielded. */
  #survey: Survey | undefined;

  constructor(parts: AdmissionParts) {
    this.#parts = parts;
  }

  /** Most clusters have a configured network that they never use. */
  grantable(): GrantableNetwork[] {
    const { definitions, addresses, portLossesOn } = this.#parts;
    const used = addresses.pools().flatMap((pool) => (this.#isInUse(pool) ? pool.network.id : []));
    return definitions.list().map(({ id, name, encrypted, createdBy, labels }) => ({
      name,
      isExposed: !encrypted && (createdBy !== '' || used.includes(id)),
      isMesh: optionOf({ labels }, 'mesh'),
      egressHosts: egressHostsOf(labels),
      useBy: (host) => {
        const use = this.#useBy(host, definitions.mustResolve(id));
        return use && describeUse(use);
      },
      portLosses: portLossesOn(name),
    }));
  }

  survey(newcomer: string): Uint8Array[] {
    const { definitions, addresses } = this.#parts;
    const { made, gone } = definitions.saved();
    // The records of an earlier host with the newcomer's name are outdated. Most other hosts have the same
    // configuration.
    const others = definitions.configured().filter(({ owner }) => owner !== newcomer);
    const configured = new Map(others.map(({ value }) => [JSON.stringify({ ...value, mtu: 0 }), value]));
    return encodeSurvey({
      networks: [...made, ...configured.values()],
      removed: gone.map(({ id, ...record }) => ({ id, record })),
      pools: addresses.pools().flatMap(surveyOf),
      encryption: this.#parts.encryption.rule,
    });
  }

  /** Throws OverlaydError if the configured networks do not fit the new cluster. */
  prepareFounding(isEncrypted: boolean): void {
    this.#parts.encryption.prepareFounding(isEncrypted);
  }

  check(entries: readonly Uint8Array[]): Objection | undefined {
    const { joined, definitions } = this.#parts;
    const survey = decodeSurvey(entries);
    // The use of networks is read from this host's announcement, which can be a second old.
    joined.announce();
    definitions.refresh();
    const objections = [
      ...this.#clashes(survey).flatMap((clash) => this.#objectionTo(clash) ?? []),
      ...this.#parts.encryption.objectionsTo(ruleOf(survey)),
      ...this.#rivalPools(survey)
        .filter((pool) => this.#isInUse(pool))
        .map(objectionToPool),
    ];
    if (objections.length === 0) return undefined;
    const shown = objections.slice(0, SHOWN_MAX);
    const more = objections.length > SHOWN_MAX ? `; and ${objections.length - SHOWN_MAX} more` : '';
    return {
      what: shown.map(({ what }) => what).join('; ') + more,
      fix: [...new Set(shown.map(({ fix }) => fix))].join(' '),
    };
  }

  yieldTo(entries: readonly Uint8Array[]): void {
    const { state, definitions, addresses, yieldPorts, yieldRules } = this.#parts;
    // A container may have started since the check.
    const objection = this.check(entries);
    if (objection !== undefined) throw new OverlaydError('OVL_NETWORK_CLASH', objection.what);
    const survey = decodeSurvey(entries);
    const clashes = this.#clashes(survey);
    this.#parts.encryption.prepareEntry(ruleOf(survey));
    definitions.yieldTo(survey);
    for (const clash of clashes) this.#notify(clash.own, noticeOf(clash));
    const shared = madeOf(survey);
    const configured = survey.networks.map(configuredId);
    yieldPorts((network) => shared.has(network) || configured.includes(network));
    yieldRules((name) => survey.networks.some((network) => network.name === name));
    for (const pool of this.#rivalPools(survey)) addresses.reset(pool);
    for (const pool of this.#freedPools(survey)) addresses.giveUp(pool);
    for (const pool of survey.pools) addresses.expect(pool);
    state.dropUnsent();
    this.#survey = survey;
  }

  /**
   * Call when this host has joined, and so knows its role. A worker adds nothing to the cluster, so it keeps
   * only those of its own networks that are in use, with their rules and ports. The doctor reports these.
   */
  handleJoined(): void {
    const { self, definitions, yieldPorts, yieldRules, log } = this.#parts;
    const shared = this.#survey && madeOf(this.#survey);
    this.#survey = undefined;
    if (shared === undefined || !definitions.role.isWorker) return;
    const own = definitions.created().filter(({ made }) => !shared.has(made.id));
    const used = own.filter(({ name, made }) => {
      const network = definitions.resolve(made.id);
      const isUsed = network && definitions.uses.usersOf(network).some(({ host }) => host === self);
      return isUsed && definitions.role.mayUse(name);
    });
    const unused = own.filter((network) => !used.includes(network));
    try {
      definitions.setAside(new Set(unused.map(({ made }) => made.id)));
      for (const network of unused)
        this.#notify(network, `${asideText(network)}, because a worker cannot add networks to the cluster`);
      yieldPorts((id) => !used.some(({ made }) => made.id === id));
      yieldRules((name) => !used.some((network) => network.name === name));
    } catch (err) {
      log.error({ err }, 'the networks, rules and ports of this host could not be set aside');
    }
  }

  #notify({ name, vni }: NetworkValue, notice: string): void {
    this.notices.push(notice);
    this.#parts.log.warn({ network: name, vni }, notice);
  }

  /**
   * For a host that returns after a removal in its absence. It has written its definitions, rules and ports
   * as a member, so they merge as after a partition, and its containers keep their policy. It gives up only
   * its ranges, and the pools then regain the addresses of its containers.
   */
  rejoin(entries: readonly Uint8Array[]): void {
    const { state, definitions, addresses } = this.#parts;
    const survey = decodeSurvey(entries);
    this.#parts.encryption.prepareEntry(ruleOf(survey));
    definitions.noteAdmission(survey);
    for (const pool of new Set([...this.#rivalPools(survey), ...this.#freedPools(survey)]))
      addresses.giveUp(pool);
    for (const pool of survey.pools) addresses.expect(pool);
    state.dropUnsent();
  }

  #clashes(survey: Survey): Clash[] {
    const { self, definitions, encryption } = this.#parts;
    const encrypted = encryption.encryptedUnder(ruleOf(survey));
    const configured = definitions
      .configured()
      .flatMap(({ owner, value }) =>
        owner === self ? { ...value, encrypted: encrypted.has(value.name) } : [],
      );
    return findClashes([...definitions.created(), ...configured], survey);
  }

  /** Undefined if the host has neither a container nor a TAP on the network. */
  #useBy(host: string, network: ResolvedNetwork): NetworkUse | undefined {
    const { definitions, receivedCounts } = this.#parts;
    const uses = withCounts(definitions.uses.usersOf(network), receivedCounts.of(network));
    return uses.find((use) => use.host === host);
  }

  /** Undefined if the network can be set aside. */
  #objectionTo(clash: Clash): Objection | undefined {
    const { self, definitions } = this.#parts;
    const { name, made } = clash.own;
    if (made === undefined) {
      return {
        what: `network "${name}" is in the configuration of this host, but ${causeOf(clash)}`,
        fix: `Give "${name}" the cluster's settings, or another name and VNI (${setting('networks')}), and restart overlayd.`,
      };
    }
    const network = definitions.resolve(made.id);
    const use = network && this.#useBy(self, network);
    if (use === undefined) return undefined;
    return {
      what: `network "${name}" is in use on ${describeUse(use)}, but ${causeOf(clash)}`,
      fix: `Stop the containers on "${name}"${use.attached ? `, and run "overlayd networks detach ${name}"` : ''}.`,
    };
  }

  /**
   * This host's pools whose addresses may collide with those of the members. Such a pool was created
   * separately from the cluster's pool, or this host has taken over a member's ranges in it.
   */
  #rivalPools({ pools }: Survey): Pool[] {
    const byKey = new Map(pools.map((pool) => [`${pool.network} ${pool.family}`, pool]));
    return this.#parts.addresses.pools().filter(({ network, family, pool: { view } }) => {
      const theirs = byKey.get(`${network.id} ${family}`);
      if (theirs === undefined || view.lineage === undefined) return false;
      const hasTakenOver = view.allocation.takenOver.some((takenOver) =>
        theirs.incarnations.includes(takenOver),
      );
      return hasTakenOver || !isSameLineage(view.lineage, theirs.lineage);
    });
  }

  /** The pools in which this host has ranges from an earlier membership that the cluster no longer lists. */
  #freedPools({ pools }: Survey): Pool[] {
    return this.#parts.addresses.pools().filter(({ network, family, pool: { view } }) => {
      const theirs = pools.find((pool) => pool.network === network.id && pool.family === family);
      if (theirs === undefined || !view.hasAllocation) return false;
      return !theirs.incarnations.includes(view.incarnation);
    });
  }

  /**
   * Docker allocates from its blocks itself, so any container on the network may have one of their addresses.
   */
  #isInUse({ network, pool: { space, view } }: Pool): boolean {
    return (
      space.used.size > 0 ||
      (view.allocation.docker.length > 0 && this.#parts.joined.endpointCount(network.vni) > 0)
    );
  }
}

function ruleOf({ encryption }: Survey): EncryptionRule {
  return encryption ?? { default: 'unencrypted', updated: [] };
}

function surveyOf({ network, family, pool: { view } }: Pool): SurveyedPool | [] {
  const records = [view.record(), ...Array.from(view.peers.values(), ({ allocation }) => allocation)];
  const held = records.flatMap((record) => (record === undefined || record.incarnation === 0 ? [] : record));
  const lineage = held[0]?.lineage ?? view.expected;
  if (lineage === undefined) return [];
  const takenOver = new Set(held.flatMap(({ allocation }) => allocation.takenOver));
  const incarnations = held.map(({ incarnation }) => incarnation).filter((each) => !takenOver.has(each));
  return { network: network.id, family, lineage, incarnations };
}

function objectionToPool({ network: { name } }: Pool): Objection {
  return {
    what: `containers on this host have addresses of network "${name}" that belong to hosts of the cluster`,
    fix: `Stop the containers on "${name}".`,
  };
}

function causeOf({ own, other }: Clash): string {
  if (other === undefined) return 'the cluster has removed it';
  if (other.name !== own.name) return `the cluster uses its VNI ${own.vni} for network "${other.name}"`;
  return `the cluster has another network of that name (${settingsOf(other)})`;
}

function noticeOf(clash: Clash): string {
  const { own, other } = clash;
  const lost = other?.name === own.name ? lostProtectionText(own, other) : undefined;
  const warning = lost === undefined ? '' : `. The cluster's network is not ${lost}`;
  return `the unused ${asideText(own)}, because ${causeOf(clash)}${warning}`;
}

function asideText(network: NetworkValue): string {
  return `network "${network.name}" of this host (${settingsOf(network)}) was set aside`;
}

function settingsOf(network: NetworkValue): string {
  const { ipv4, ipv6 } = subnetsOf(network);
  const gateway = network.gateway && `gateway ${network.gateway}`;
  const protection = [
    network.encrypted ? 'encrypted' : 'unencrypted',
    network.made?.internal === true && 'internal',
  ];
  return [`VNI ${network.vni}`, ipv4, ipv6, gateway, ...protection].filter(Boolean).join(', ');
}
