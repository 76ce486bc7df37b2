/** Implements `Attachments` on the endpoint store, and serves the attach API. */
import { hasRules } from '../../../proto/policy/declared.ts';
import type { Route } from '../../platform/api/route.ts';
import { everySeconds } from '../../platform/base/beat.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { limited, logFinding } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { KeyedQueue } from '../../platform/base/serial-queue.ts';
import type { Unwatch } from '../../platform/base/signal.ts';
import type { Feature } from '../../platform/feature/feature.ts';
import type { AddressPools } from '../../overlay/ipam/address-pools.ts';
import { whyNoPodAddress } from '../../overlay/ipam/pod-cidrs.ts';
import { gatewayOf, hostGatewayOf, subnetOf } from '../../overlay/networks/host-gateway.ts';
import type { NetworkDefinition, NetworkSpec } from '../../overlay/networks/interface.ts';
import type { LocalNetworks } from '../../overlay/networks/local/local-networks.ts';
import { guardOf, optionOf } from '../../overlay/networks/options.ts';
import { ignoredKeysFinding, severityOf } from '../../overlay/endpoints/label-keys.ts';
import { omittedAliases } from '../../overlay/endpoints/omitted-aliases.ts';
import { ignoredKeys } from '../starts/refusals.ts';
import type { Start, StartChecks } from '../starts/start-checks.ts';
import { attachmentRoutes } from './api.ts';
import { Attacher } from './attacher.ts';
import type { AttacherOptions } from './attacher.ts';
import { checkInterface } from './container-interface.ts';
import type {
  AttachmentKey,
  Attachments,
  CallerFacts,
  Expectation,
  NetworkAddressing,
  Report,
} from './interface.ts';
import type { AttachmentRecord } from './records.ts';
import { attachmentId, defaultName, validDescription, validRequest } from './request.ts';
import { withNames, workloadOf } from './runtime.ts';
import type { AttachRequest, Attachment, Description } from './schemas.ts';
import { Sweeper } from './sweeper.ts';

export interface AttachmentsOptions extends AttacherOptions {
  readonly addresses: AttacherOptions['addresses'] & Pick<AddressPools, 'findingsOf' | 'ranges' | 'pools'>;
  readonly networks: Pick<LocalNetworks, 'find' | 'forContainer' | 'isGone' | 'create' | 'role'>;
  readonly startChecks: Pick<StartChecks, 'admit'>;
}

const SWEEP_SECONDS = 1;
const ARGUMENTS_FIX =
  'Recreate the container with the keys ALLOW, ALLOW_OUT, GROUPS, SERVICE or ALIASES in CNI_ARGS, or with PREFER=same-host.';

export class AttachmentsFeature implements Attachments, Feature {
  readonly routes: readonly Route[] = attachmentRoutes(this);
  readonly close: Unwatch;
  readonly #options: AttachmentsOptions;
  readonly #queue = new KeyedQueue();
  readonly #attacher: Attacher;
  readonly #sweeper: Sweeper;

  constructor(options: AttachmentsOptions) {
    this.#options = options;
    this.#attacher = new Attacher(options);
    this.#sweeper = new Sweeper({ ...options, attacher: this.#attacher, queue: this.#queue });
    this.close = everySeconds(SWEEP_SECONDS, () => void this.#sweeper.sweep());
  }

  /** Cleans up after the earlier run. Never rejects. */
  start(): Promise<void> {
    return this.#sweeper.sweep();
  }

  async add(given: AttachRequest, facts: CallerFacts = {}): Promise<Attachment> {
    const request = validRequest(given);
    const network = this.#options.networks.forContainer(request.network);
    const id = this.#idOf(request);
    const record = await this.#queue.run(id, async () => {
      // A container that has just ended may have had the address or the ports that this one asks for.
      await this.#sweeper.sweep();
      const start = {
        ...facts,
        ...startOf(id, request, network),
        ruledNetworks: facts.policy === undefined && hasRules(request) ? [network] : [],
        ignored: facts.ignored ?? ignoredProtections(request),
      };
      return this.#options.startChecks.admit(start, () => this.#attacher.add(id, request, network, facts));
    });
    const ip = record.addresses.map(({ cidr }) => cidr).join(',');
    this.#options.log.info({ container: record.name, network: network.name, ip }, 'attached a namespace');
    for (const finding of ignoredArguments(record)) logFinding(this.#options.log, finding);
    return this.#viewOf(record);
  }

  find(key: AttachmentKey): Attachment | undefined {
    const record = this.#options.runtime.records.get(this.#idOf(key));
    return record && this.#viewOf(record);
  }

  list(): Attachment[] {
    return this.#options.runtime.records.list().map((record) => this.#viewOf(record));
  }

  async describe(id: string, description: Description): Promise<Attachment> {
    const { runtime, networks, startChecks } = this.#options;
    const change = (): Promise<Attachment> =>
      this.#describe(id, description, (record) => runtime.records.put(record));

    const before = runtime.records.get(id);
    const network = before && networks.find(before.network);
    if (!before || !network || description.name === undefined || description.name === before.name)
      return change();

    const { name, service = before.service } = validDescription(description);
    return startChecks.admit(startOf(id, { ...before, name, service }, network), change);
  }

  report(id: string, { project, ...description }: Report): Promise<Attachment> {
    return this.#describe(
      id,
      description,
      (record) => this.#options.runtime.records.putLater(record),
      project,
    );
  }

  #describe(
    id: string,
    description: Description,
    store: (record: AttachmentRecord) => void,
    project?: string,
  ): Promise<Attachment> {
    const { endpoints, addresses } = this.#options;
    return this.#queue.run(id, async () => {
      const before = this.#known(id, `there is no attachment ${JSON.stringify(id)}`);
      const given = validDescription(description);
      const { name = before.name, aliases = before.aliases } = given;
      const { service = before.service, prefer = before.prefer, health = before.health } = given;
      const record = { ...before, name, aliases, service, prefer, health, ...(project && { project }) };
      store(record);
      const { network, ips, policy } = endpoints.known(id);
      const isRenamed = name !== before.name || service !== before.service;
      await endpoints.update(id, {
        workload: workloadOf(record),
        ...(isRenamed && { policy: withNames(policy, record) }),
      });
      addresses.name(
        network,
        ips.map((ip) => ({ name, ip })),
      );
      return this.#viewOf(record);
    });
  }

  remove(key: AttachmentKey): Promise<void> {
    return this.removeById(this.#idOf(key));
  }

  /** Does nothing for an unknown ID, which includes the endpoints of other adapters. */
  removeById(id: string): Promise<void> {
    const { runtime, endpoints, log } = this.#options;
    return this.#queue.run(id, async () => {
      if (endpoints.losses.get(id)?.runtime === runtime.name) endpoints.losses.delete(id);
      const record = runtime.records.get(id);
      if (record === undefined) return;
      await this.#attacher.remove(id);
      log.info({ container: record.name, network: record.network }, 'detached a namespace');
    });
  }

  check(key: AttachmentKey, expected: Expectation): Promise<void> {
    const { runtime, endpoints, networks } = this.#options;
    const id = this.#idOf(key);
    return this.#queue.run(id, async () => {
      const missing = `container ${key.container} has no interface ${key.interface} on network "${key.network}"`;
      const record = { ...this.#known(id, missing), netns: expected.netns };
      const isGuarded = guardOf(networks.find(record.network) ?? {}) !== 'off';
      await runtime.namespaces.with(record.netns, (each) =>
        checkInterface(each, endpoints.known(id), record, { ...expected, isGuarded }),
      );
      if (endpoints.isOpen(id)) return;
      const message = `overlayd has not yet reconnected interface ${record.interface} in ${record.netns}`;
      throw new OverlaydError('OVL_INTERFACE', message, { hint: '"overlayd doctor" shows why.' });
    });
  }

  async keepOnly(
    runtime: string,
    network: string,
    kept: readonly Omit<AttachmentKey, 'network'>[],
  ): Promise<void> {
    const name = this.#nameOf(network);
    const keptIds = new Set(kept.map((key) => attachmentId({ ...key, network: name })));
    const stale = this.list().filter(
      (each) => each.runtime === runtime && each.network === name && !keptIds.has(each.id),
    );
    const results = await Promise.allSettled(stale.map(({ id }) => this.removeById(id)));
    for (const result of results) if (result.status === 'rejected') throw result.reason;
  }

  whyNotReady(nameOrId: string): string | undefined {
    const { networks, addresses } = this.#options;
    const network = networks.find(nameOrId);
    if (network === undefined) return `there is no network ${JSON.stringify(nameOrId)}`;
    if (!networks.role.mayUse(network.name)) return `this worker may not use network "${network.name}"`;
    if ((network.subnet ?? network.subnet6) === undefined) return `network "${network.name}" has no subnet`;
    const pools = addresses.pools().filter((pool) => pool.network.id === network.id);
    const podCidrs = pools.filter((pool) => pool.podCidr !== undefined);
    const [noPodAddress] = podCidrs.flatMap((pool) => whyNoPodAddress(pool)?.message ?? []);
    if (noPodAddress !== undefined) return noPodAddress;
    // A Node asks once a second, and the list of ranges grows with the cluster.
    if (pools.length > 0 && podCidrs.length === pools.length) return undefined;
    const ranges = addresses
      .ranges(network.id)
      .filter(
        ({ isPodCidr, family }) => isPodCidr !== true && !podCidrs.some((pool) => pool.family === family),
      );
    const full = ranges.find(({ family }) =>
      ranges.every((each) => each.family !== family || each.free === '0'),
    );
    const exhausted = full && `no IPv${full.family} address is free in network "${network.name}"`;
    return addresses.findingsOf(network.id)[0]?.what ?? exhausted;
  }

  async ensureNetwork(spec: NetworkSpec): Promise<NetworkAddressing> {
    const network = await this.#options.networks.create(spec);
    this.#options.networks.role.checkUse(network.name);
    const subnets = ([4, 6] as const).flatMap((family) => {
      const subnet = subnetOf(network, family);
      const gateway = hostGatewayOf(network, family) ?? gatewayOf(network, family);
      return subnet === undefined ? [] : { subnet, gateway };
    });
    return { subnets, internal: network.internal };
  }

  findings(): Finding[] {
    const records = this.#options.runtime.records.list();
    return [...this.#sweeper.findings(), ...limited(records.flatMap(ignoredArguments))];
  }

  limits(): Finding[] {
    const { runtime, endpoints } = this.#options;
    return runtime.records.list().flatMap(({ id, network }) => {
      const workload = endpoints.get(id)?.workload;
      return workload?.aliases?.length ? omittedAliases(network, workload) : [];
    });
  }

  /** A runtime also removes its attachments from a network that no longer exists. */
  #nameOf(nameOrId: string): string {
    return this.#options.networks.find(nameOrId)?.name ?? nameOrId;
  }

  #idOf(key: AttachmentKey): string {
    return attachmentId({ ...key, network: this.#nameOf(key.network) });
  }

  #known(id: string, messageIfMissing: string): AttachmentRecord {
    const record = this.#options.runtime.records.get(id);
    if (record !== undefined) return record;
    throw new OverlaydError('OVL_ATTACHMENT_NOT_FOUND', messageIfMissing, { exitCode: 5 });
  }

  #viewOf(record: AttachmentRecord): Attachment {
    const { endpoints, networks } = this.#options;
    const { published = [], policy } = endpoints.get(record.id) ?? {};
    const { allow, allowOut, groups } = policy ?? {};
    const policyMode = hasRules(policy) ? optionOf(networks.find(record.network) ?? {}, 'policy') : undefined;
    return { ...record, ports: [...published], allow, allowOut, groups, policyMode };
  }
}

function startOf(
  endpoint: string,
  {
    runtime,
    container,
    netns,
    name,
    service,
  }: Pick<AttachRequest, 'runtime' | 'container' | 'netns' | 'name' | 'service'>,
  network: NetworkDefinition,
): Start {
  return {
    endpoint,
    network,
    runtime,
    container,
    netns,
    name: name ?? defaultName(container),
    isReplica: service !== undefined,
  };
}

/** Other arguments are no reason to refuse a container, because they may be meant for another plugin. */
function ignoredProtections({ ignored = [] }: AttachRequest): OverlaydError | undefined {
  const keys = ignored.filter((key) => severityOf([key]) === 'error');
  return ignoredKeys(keys, 'these CNI arguments would be ignored', ARGUMENTS_FIX);
}

function ignoredArguments({ name, ignored = [] }: AttachmentRecord): Finding[] {
  return ignoredKeysFinding(ignored, `these CNI arguments of container "${name}" are ignored`, ARGUMENTS_FIX);
}
