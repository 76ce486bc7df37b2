/**
 * The adapter of CNI (specifications 0.3.0 to 1.1.0), through which Nomad, containerd and Podman 4 attach
 * containers: ADD, DEL, CHECK, GC and STATUS. The plugin script answers VERSION itself.
 */
import { OverlaydError } from '../../platform/base/errors.ts';
import { Hook } from '../../platform/base/hook.ts';
import { didYouMean } from '../../platform/config/nearest.ts';
import type { Networks } from '../../overlay/networks/interface.ts';
import type { AttachmentKey, Attachments } from '../attachments/interface.ts';
import { isUnusable } from '../attachments/namespaces.ts';
import { checkInput, parseInput } from '../attachments/plugin-call.ts';
import type { PluginAdapter } from '../attachments/plugin-call.ts';
import { completedForPodman } from '../podman/caller-facts.ts';
import { PODMAN } from '../podman/health-watcher.ts';
import type { HealthWatcher } from '../podman/health-watcher.ts';
import { cniCodeOf, cniError } from './errors.ts';
import {
  CNI_VERSIONS,
  CONFIG_KEYS,
  RESERVED_PREFIX,
  configSchema,
  gcSchema,
  networkSchema,
  versionSchema,
} from './messages.ts';
import type { CniConfig } from './messages.ts';
import type { Pods } from './pods.ts';
import { CNI, attachRequestOf, isOrchestrated, isRetry, podOf } from './request.ts';
import { expectationOf, resultOf } from './result.ts';

/** Each command, with the first version of the specification that has it. */
const COMMANDS: ReadonlyMap<string, string> = new Map([
  ['ADD', '0.3.0'],
  ['DEL', '0.3.0'],
  ['CHECK', '0.4.0'],
  ['GC', '1.1.0'],
  ['STATUS', '1.1.0'],
]);
/**
 * Any other error of a check is temporary: the daemon could not look into the namespace, or is still
 * reconnecting the interface.
 */
const CHECK_FAILURES: Readonly<Record<string, 'failed' | 'unknownContainer'>> = {
  OVL_ATTACHMENT_BROKEN: 'failed',
  OVL_ATTACHMENT_NOT_FOUND: 'unknownContainer',
};
const SHOWN_MAX_CHARS = 64;
const CONTAINER_ID = /^[A-Za-z0-9][\w.-]*$/;
/** The kernel's rule for names of interfaces. */
const INTERFACE_NAME = /^(?!\.\.?$)[^/:\s]{1,15}$/;

export interface CniDeps {
  readonly attachments: Omit<Attachments, 'list' | 'describe' | 'ensureNetwork'>;
  readonly podman: Pick<HealthWatcher, 'initialHealth'>;
  readonly networks: Pick<Networks, 'find'>;
}

export class CniAdapter implements PluginAdapter {
  readonly fieldCount = 5;
  readonly removalVerb = 'DEL';
  /** Set on a Kubernetes node. */
  readonly pods = new Hook<Pods>();
  readonly #deps: CniDeps;

  constructor(deps: CniDeps) {
    this.#deps = deps;
  }

  async handle(fields: readonly string[], input: string): Promise<object | undefined> {
    const [command = '', container = '', netns = '', interfaceName = '', args = ''] = fields;
    const json = parseInput(input);
    checkCommand(command, checkInput(versionSchema, json).cniVersion);

    const { name, network = name } = checkInput(networkSchema, json);
    if (command === 'STATUS') return this.#status(network, json);
    if (command === 'GC') return this.#collectGarbage(network, json);

    checkVariable('CNI_CONTAINERID', container, CONTAINER_ID);
    checkVariable('CNI_IFNAME', interfaceName, INTERFACE_NAME);
    const key = { network, container, interface: interfaceName };
    if (command === 'DEL') {
      await this.#deps.attachments.remove(key);
      return undefined;
    }

    checkVariable('CNI_NETNS', netns, /^\//);
    const config = checkInput(configSchema, json);
    // Nomad destroys a running allocation whose CHECK fails, so only ADD refuses unknown keys.
    if (command === 'ADD') refuseUnknownKeys(json as object);

    try {
      if (command === 'ADD') return await this.#add(key, netns, args, config);
      return await this.#check(key, netns, config);
    } catch (error) {
      if (!isUnusable(error)) throw error;
      const { message, hint } = error as OverlaydError;
      throw cniError('invalidEnvironment', `CNI_NETNS: ${message}`, hint);
    }
  }

  errorOutput(error: OverlaydError, input: string): object {
    const cniVersion = /"cniVersion"\s*:\s*"([\d.]+)"/.exec(input)?.[1] ?? CNI_VERSIONS.at(-1);
    return { cniVersion, code: cniCodeOf(error), msg: error.message, details: error.hint };
  }

  async #add(key: AttachmentKey, netns: string, args: string, config: CniConfig): Promise<object> {
    const { attachments, podman, networks } = this.#deps;
    const given = attachRequestOf(key, netns, args, config);
    const [request, facts] =
      given.runtime === PODMAN
        ? await completedForPodman({ ...given, health: podman.initialHealth() }, networks)
        : [given, { isOrchestrated: isOrchestrated(args) }];

    const pods = this.pods.value?.network === key.network ? this.pods.value : undefined;
    const pod = pods && podOf(args);
    const described = pod && pods.describe(pod);
    const { name = request.name, policy } = described ?? {};

    // The specification requires an error if the interface exists, even if an earlier ADD has created it.
    const isExclusive = !isRetry(args);
    const attachment = await attachments.add({ ...request, name }, { ...facts, isExclusive, policy });
    // The pod's containers start after this call, and should find a working network.
    if (pod) await pods.whenPoliced(attachment.id);

    // The result repeats the namespace as the runtime has spelled it.
    return resultOf({ ...attachment, netns }, config);
  }

  async #check(key: AttachmentKey, netns: string, config: CniConfig): Promise<undefined> {
    const { attachments } = this.#deps;
    const attachment = attachments.find(key);
    if (attachment === undefined) {
      const subject = `${key.interface} of container ${key.container}`;
      throw cniError('unknownContainer', `${subject} is not attached to network "${key.network}"`);
    }

    await attachments.check(key, expectationOf(attachment, netns, config)).catch((error: unknown) => {
      if (!(error instanceof OverlaydError) || isUnusable(error)) throw error;
      throw cniError(CHECK_FAILURES[error.code] ?? 'tryAgainLater', error.message, error.hint);
    });
    return undefined;
  }

  #status(network: string, json: unknown): undefined {
    try {
      checkInput(configSchema, json);
      refuseUnknownKeys(json as object);
    } catch (error) {
      throw error instanceof OverlaydError ? cniError('notAvailable', error.message, error.hint) : error;
    }

    const reason = this.#deps.attachments.whyNotReady(network);
    if (reason !== undefined) throw cniError('notAvailable', reason);
    return undefined;
  }

  async #collectGarbage(network: string, json: unknown): Promise<undefined> {
    const lists = Object.values(checkInput(gcSchema, json));
    // cnitool sends no list. No attachment is then known to be stale, and those without a namespace are
    // removed anyway.
    if (lists.length === 0) return undefined;

    const valid = lists.flatMap((list) => list ?? []);
    const kept = valid.map(({ containerID, ifname }) => ({ container: containerID, interface: ifname }));
    await this.#deps.attachments.keepOnly(CNI, network, kept);
    return undefined;
  }
}

function checkCommand(command: string, version: string): void {
  const since = COMMANDS.get(command);
  if (since === undefined) throw cniError('invalidEnvironment', `CNI_COMMAND: unknown command "${command}"`);

  const usable = CNI_VERSIONS.slice(CNI_VERSIONS.indexOf(since));
  if (usable.includes(version)) return;

  const message = `${command} is not supported with cniVersion "${version}"`;
  throw cniError('incompatibleVersion', message, `Use one of these versions: ${usable.join(', ')}.`);
}

/**
 * An ignored key could be a misspelt `network`, or a protection such as `encrypted` that the operator relies
 * on.
 */
function refuseUnknownKeys(config: Pick<CniConfig, 'ipam'>): void {
  if (config.ipam?.type) {
    const message = `unsupported field ipam.type: "${config.ipam.type}"`;
    throw cniError('unsupportedField', message, 'Remove "ipam", because overlayd allocates the addresses.');
  }

  const unknown: [key: string, value: unknown][] = Object.entries(config).filter(
    ([key]) => !CONFIG_KEYS.includes(key) && !key.startsWith(RESERVED_PREFIX),
  );
  for (const [key, value] of Object.entries(config.ipam ?? {}))
    if (key !== 'type') unknown.push([`ipam.${key}`, value]);
  if (unknown.length === 0) return;

  const [key, value] = unknown[0]!;
  const name = key.slice(0, SHOWN_MAX_CHARS);
  const shownValue = JSON.stringify(value).slice(0, SHOWN_MAX_CHARS);
  const suggestion = didYouMean(name, ['network', 'dns', 'capabilities']);
  throw cniError(
    'unsupportedField',
    `unsupported field ${name}: ${shownValue}${suggestion}`,
    'Remove it. Settings such as the subnet, the MTU and encryption belong to the network: give them to "overlayd networks create", or run "overlayd networks update NAME --encrypted".',
  );
}

function checkVariable(name: string, value: string, pattern: RegExp): void {
  if (pattern.test(value)) return;
  throw cniError(
    'invalidEnvironment',
    value === '' ? `${name} is not set` : `${name} is invalid: "${value}"`,
  );
}
