/** The commands of `overlayd networks`. Each responds with what all features know about the network. */
import type { Finding } from '../../platform/base/findings/finding.ts';
import type { EgressHostsFeature } from '../../overlay/egress-hosts/feature.ts';
import type { EgressReport } from '../../overlay/egress-hosts/findings.ts';
import { knownNetwork, withWarnings } from '../../overlay/networks/commands/api.ts';
import type { NetworkCommands } from '../../overlay/networks/commands/api.ts';
import { withCounts } from '../../overlay/networks/definitions/uses.ts';
import type { EndpointCounts } from '../../overlay/networks/definitions/uses.ts';
import type { NetworksFeature } from '../../overlay/networks/feature.ts';
import type { DockerState, NetworkDefinition, NetworkSpec } from '../../overlay/networks/interface.ts';
import type { LocalNetworks } from '../../overlay/networks/local/local-networks.ts';
import { removedDuringCommand } from '../../overlay/networks/not-found.ts';
import type { NetworkUpdate } from '../../overlay/networks/options.ts';
import type {
  NetworkDetail,
  NetworkRemoval,
  NetworkSummary,
  Stranded,
} from '../../overlay/networks/schemas.ts';
import type { KeptRules } from '../../overlay/policy/rule-store.ts';
import { withOutboundList } from '../../overlay/policy/outbound-list.ts';
import type { StoredEntry } from '../../overlay/policy/schemas.ts';
import type { StrandedSearch } from '../../inspect/listings/stranded.ts';
import type { RuleCommands } from '../rules/rule-commands.ts';
import type { HostReports } from '../host-reports.ts';
import type { EndpointCounter } from './endpoint-counts.ts';
import { runCreate, runCreateWithRules } from './network-creation.ts';
import type { CreationOutcome, CreationParts } from './network-creation.ts';
import { runUpdate } from './network-update.ts';
import type { UpdateParts } from './network-update.ts';
import { strandedWarnings, withStranded } from './stranded.ts';

/** Keeps Docker's networks on this host in step with those of the cluster. */
interface DockerNetworks {
  sync(): Promise<void>;
  stateOf(network: NetworkDefinition): DockerState | undefined;
}

interface Parts extends CreationParts, UpdateParts {
  readonly networks: Pick<NetworksFeature, 'view' | 'losses' | 'open'>;
  readonly local: Pick<LocalNetworks, 'create' | 'removeNetwork' | 'checkRemoval' | 'attach' | 'detach'>;
  readonly rules: Pick<KeptRules, 'get'>;
  readonly ruleCommands: Pick<RuleCommands, 'prepareList' | 'prepareEntries' | 'listOf'>;
  readonly egressHosts: Pick<EgressHostsFeature, 'routesOf'>;
  readonly egressReport: Pick<EgressReport, 'findings'>;
  readonly reports: UpdateParts['reports'] & Pick<HostReports, 'confirmArrival'>;
  readonly docker: DockerNetworks | undefined;
  readonly stranded: Pick<StrandedSearch, 'find'>;
  readonly counter: Pick<EndpointCounter, 'count'>;
}

export class ClusterNetworkCommands implements NetworkCommands {
  readonly #parts: Parts;

  constructor(parts: Parts) {
    this.#parts = parts;
  }

  list(): NetworkSummary[] {
    const { networks, rules } = this.#parts;
    return networks.view.list().map((network) => withOutboundList(network, rules));
  }

  find(nameOrId: string): NetworkDetail | undefined {
    const { networks, definitions, rules, ruleCommands, docker, egressHosts } = this.#parts;
    const found = networks.view.find(nameOrId);
    if (found === undefined) return undefined;

    const { id = '', name } = found;
    const definition = definitions.find(id);
    const dockerState = definition && docker?.stateOf(definition);
    const allowOut = ruleCommands.listOf(name);
    const routes = definition === undefined ? [] : egressHosts.routesOf(definition);
    const egressVia = routes.map(({ destination, hosts, host }) => ({
      destination,
      hosts: [...hosts],
      host,
    }));

    const detail = {
      ...withOutboundList(found, rules),
      ...(dockerState && { docker: dockerState }),
      ...(allowOut && { allowOut }),
      ...(egressVia.length > 0 && { egressVia }),
    };
    return withWarnings(detail, networks.losses.findings(id).map(warningOf));
  }

  async examine(network: NetworkDetail): Promise<NetworkDetail> {
    const { definitions, egressReport, counter } = this.#parts;
    const { id = '', uses } = network;
    const resolved = definitions.resolve(id);
    const [findings, counts] = await Promise.all([
      egressReport.findings(id),
      resolved && counter.count(resolved),
    ]);
    const problems = findings.filter(({ severity }) => severity !== 'info');

    const exact = { ...network, ...(uses && { uses: withCounts(uses, counts) }) };
    return withWarnings(exact, problems.map(warningOf));
  }

  async create(spec: NetworkSpec, allowOut?: readonly string[]): Promise<NetworkDetail> {
    return this.#afterCreation(await runCreate(this.#parts, spec, allowOut));
  }

  async createWithRules(spec: NetworkSpec, entries?: readonly StoredEntry[]): Promise<NetworkDetail> {
    return this.#afterCreation(await runCreateWithRules(this.#parts, spec, entries));
  }

  async #afterCreation({ id, name, changed, warnings }: CreationOutcome): Promise<NetworkDetail> {
    const inherited = this.#parts.networks.open.inheritance.findings(id).map(warningOf);

    const network = await this.#afterStoring(id, name);
    return withWarnings({ ...network, changed }, [...inherited, ...warnings]);
  }

  async awaitArrival(nameOrId: string): Promise<string[]> {
    const { definitions, reports } = this.#parts;
    return reports.confirmArrival(definitions.mustResolve(nameOrId));
  }

  async update(namesOrIds: readonly string[], update: NetworkUpdate): Promise<NetworkDetail[]> {
    const outcomes = await runUpdate(this.#parts, namesOrIds, update);

    return Promise.all(
      outcomes.map(async ({ id, name, warnings, ...outcome }) =>
        withWarnings({ ...(await this.#afterStoring(id, name)), ...outcome }, warnings),
      ),
    );
  }

  async remove(nameOrId: string, force: boolean): Promise<NetworkRemoval> {
    const { local, docker } = this.#parts;
    const { result, ...losses } = await this.#withLosses(nameOrId, (id, counts) =>
      local.removeNetwork(id, force, counts),
    );

    await docker?.sync();
    return { ...result, ...losses };
  }

  /** Resolves to the warnings of `remove`, or rejects as it does without `force`. Removes nothing. */
  async previewRemoval(nameOrId: string): Promise<string[]> {
    const { local } = this.#parts;
    const { warnings } = await this.#withLosses(nameOrId, (id, counts) => local.checkRemoval(id, counts));
    return warnings;
  }

  /** Finds what the removal of a network strands, and adds that to the result or the refusal of `removal`. */
  async #withLosses<T>(
    nameOrId: string,
    removal: (id: string, counts: EndpointCounts) => T | Promise<T>,
  ): Promise<{ result: T; stranded: Stranded; warnings: string[] }> {
    const { definitions, counter } = this.#parts;
    definitions.refresh();
    const network = definitions.mustResolve(nameOrId);
    definitions.role.checkAdministrator(`remove network "${network.value.name}"`);

    const [stranded, counts] = await Promise.all([
      this.#parts.stranded.find(network),
      counter.count(network),
    ]);
    const warnings = strandedWarnings(network.value.name, stranded);

    try {
      // The name may belong to another network after the wait, so the ID is used.
      return { result: await removal(network.id, counts), stranded, warnings };
    } catch (error) {
      throw withStranded(error, warnings);
    }
  }

  async attach(nameOrId: string, tap: string | undefined): Promise<NetworkDetail> {
    const { id } = await this.#parts.local.attach(nameOrId, tap);
    return this.#afterChange(id);
  }

  async detach(nameOrId: string, force: boolean): Promise<NetworkDetail> {
    await this.#parts.local.detach(nameOrId, force);
    return this.#afterChange(nameOrId);
  }

  /** Another command may remove the network while this one waits for the other hosts or for Docker. */
  async #afterStoring(id: string, name: string): Promise<NetworkDetail> {
    await this.#parts.docker?.sync();

    const network = this.find(id);
    if (network === undefined) throw removedDuringCommand(name);
    return this.examine(network);
  }

  /** Waits for Docker, so that the next command of a script finds the network there. */
  async #afterChange(nameOrId: string): Promise<NetworkDetail> {
    await this.#parts.docker?.sync();
    return this.examine(knownNetwork(this, nameOrId));
  }
}

const warningOf = ({ what, cure }: Finding): string => `${what}. ${cure}`;
