/**
 * The keeper of the Nodes is itself a Node. It renews the token, and removes the hosts of Nodes that were
 * deleted or re-imaged. Each write is conditional on the version of the Secret, because there may be two
 * keepers.
 *
 * A host is removed only if the Secret has named its key for a Node, and gossip reports it as down. For a
 * deletion, the API server must also state in a separate request that the Node does not exist.
 *
 * The keys are saved, because uninstalling deletes the Secret. A host may have stopped being a Node since, so
 * a saved key counts only while a Node with its name asks for admission.
 */
import { z } from 'zod';
import { Keeper } from '../../overlay/removal/keeper.ts';
import type { Log } from '../../platform/base/log.ts';
import { StateFile } from '../../platform/store/state-file.ts';
import type { StateFormat } from '../../platform/store/state-file.ts';
import type { KubernetesApi } from './api/interface.ts';
import { ClaimUpkeep } from './claims.ts';
import type { ClusterHost } from './cluster-host.ts';
import { AbsentDaemons } from './condition.ts';
import { NODES } from './nodes.ts';
import { joinEntry, nodeEntry } from './secret.ts';
import type { ClusterSecret, Entries } from './secret.ts';
import { nodeExists, survivors } from './situation.ts';
import type { Situation } from './situation.ts';
import { TokenRenewal } from './token-renewal.ts';

/** A kubelet may register its Node again, and a keeper that has just started sees all hosts as down. */
const GONE_MS = 10_000;

type Keys = ReadonlyMap<string, string>;

const NODES_FILE: StateFormat<Keys> = {
  name: 'nodes.json',
  subject: 'the keys of the Kubernetes Nodes',
  schema: z
    .object({ keys: z.record(z.string(), z.string()) })
    .transform(({ keys }) => new Map(Object.entries(keys))),
  encode: (keys) => ({ keys: Object.fromEntries(keys) }),
  empty: new Map(),
  writing: 'best-effort',
  ifDamaged: 'ignore',
  consequence: 'they are read from the Secret again',
};

export interface KeeperParts {
  readonly host: ClusterHost;
  readonly api: Pick<KubernetesApi, 'get' | 'patchStatus'>;
  readonly secret: Pick<ClusterSecret, 'name' | 'writeIfUnchanged'>;
  readonly podNetwork: { readonly settings?: string | undefined };
  readonly stateDir: string;
  readonly log: Log;
}

export class NodeKeeper extends Keeper {
  readonly #parts: KeeperParts;
  readonly #tokens: TokenRenewal;
  readonly #absent: AbsentDaemons;
  readonly #claims = new ClaimUpkeep();
  /** The keys of the members that are Nodes, by name. They outlast an emptied Secret. */
  #nodeKeys: Keys = new Map();
  readonly #file: StateFile<Keys>;
  /** The keys of the members that are Nodes, or were Nodes in an earlier run. */
  #savedKeys: Keys;

  constructor(parts: KeeperParts) {
    super(parts.host, parts.log);
    this.#parts = parts;
    this.#tokens = new TokenRenewal(parts.host);
    this.#absent = new AbsentDaemons(parts.api, parts.host.name);
    this.#file = new StateFile(parts.stateDir, NODES_FILE, parts.log);
    this.#savedKeys = this.#file.read();
  }

  /** Call in each step of a member. */
  electNode(situation: Situation): void {
    const { host } = this.#parts;
    this.#learnKeys(situation);
    const isCutOff = this.#isCutOff(situation);
    this.elect(situation, ({ name }) => !isCutOff && this.#nodeKeys.has(name) && nodeExists(situation, name));
    this.#tokens.observe(situation, this.name === host.name);
    this.#claims.observe(situation);
  }

  /**
   * Does the keeper's work. A part that fails does not hold up the others, and its error is thrown at the
   * end.
   */
  async keep(situation: Situation): Promise<void> {
    const {
      secret,
      podNetwork: { settings },
      log,
    } = this.#parts;
    const { listed, joining, founder, token, network } = situation.secret;
    const entries: Entries = {};
    const errors: unknown[] = [];
    const note = (error: unknown): undefined => void errors.push(error);
    for (const name of new Set([...this.#nodeKeys.keys(), ...listed.keys(), ...joining.keys()]))
      Object.assign(entries, await this.#review(situation, name).catch(note));
    Object.assign(entries, this.#claims.changes(situation, entries));
    const next = await this.#tokens.next(situation).catch(note);
    if (next !== undefined) entries['token'] = next.text;
    if (founder !== undefined && (next ?? token) !== undefined) entries['founder'] = null;
    if (settings !== undefined && settings !== network) entries['network'] = settings;
    const isWritten =
      Object.keys(entries).length > 0 && (await secret.writeIfUnchanged(situation.secret, entries));
    if (isWritten && next !== undefined)
      log.info({ invitation: next.id }, `wrote a token to Secret ${secret.name}`);
    await this.#absent.report(situation).catch(note);
    if (errors.length > 0) throw errors[0];
  }

  #learnKeys({ secret: { listed, joining }, members }: Situation): void {
    const ofMembers = (...lists: Iterable<[string, string]>[]): Keys =>
      new Map(lists.flatMap((list) => [...list]).filter(([name, key]) => members.get(name)?.key === key));
    const returning = [...this.#savedKeys].filter(([name]) => joining.has(name));
    this.#nodeKeys = ofMembers(returning, this.#nodeKeys, listed, joining);
    this.#savedKeys = ofMembers(this.#savedKeys, this.#nodeKeys);
    this.#file.write(this.#savedKeys);
  }

  /** Removes the host of a Node that is gone. Returns the changes of the Node's entries. */
  async #review(situation: Situation, name: string): Promise<Entries> {
    const { host, api } = this.#parts;
    const { listed, joining } = situation.secret;
    const memberKey = this.#nodeKeys.get(name);
    const [oldKey, newKey] = [memberKey ?? listed.get(name), joining.get(name)];
    const isDeleted = !nodeExists(situation, name);
    const isReimaged = oldKey !== undefined && newKey !== undefined && oldKey !== newKey;
    const isUp = (members: Situation['members']): boolean =>
      memberKey !== undefined && members.get(name)?.addr !== undefined;
    const isGone = (isDeleted || isReimaged) && !isUp(situation.members);
    if (!isGone || !situation.hasLasted(`gone ${name} ${oldKey}`, GONE_MS))
      return memberKey === undefined || memberKey === listed.get(name)
        ? {}
        : { [nodeEntry(name)]: memberKey };
    if (isDeleted && (await api.get(NODES, name)) !== undefined) return {};
    // The members may have changed during a request.
    if (isUp(host.members())) return {};
    const what = `the host of a Node that was ${isDeleted ? 'deleted' : 're-imaged'}`;
    if (memberKey !== undefined && this.remove({ name, key: memberKey }, what)) this.#tokens.cancelAll();
    return { [nodeEntry(name)]: null, ...(isDeleted && { [joinEntry(name)]: null }) };
  }

  /**
   * A host that reaches no member, and has missed a token while other Nodes work, may have been removed
   * without knowing it.
   */
  #isCutOff(situation: Situation): boolean {
    const { host } = this.#parts;
    return (
      hasMissedToken(host, situation) &&
      survivors(situation).some(
        (name) => name !== host.name && situation.nodes.objects.get(name)?.isReady === true,
      )
    );
  }
}

/** Whether this host reaches no other member, and has no record of the token in the Secret. */
export function hasMissedToken(host: ClusterHost, { secret: { token }, members }: Situation): boolean {
  const isAlone = [...members].every(([name, { addr }]) => name === host.name || addr === undefined);
  return isAlone && token !== undefined && host.invitation(token.id) === undefined;
}
