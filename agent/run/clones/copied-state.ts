/**
 * Opens this host's identity, and detects a state directory that was copied from a live host: two hosts with
 * one identity would allocate the same addresses.
 *
 * The directory names the machine and node name that wrote it (origin-file.ts). The same machine continues,
 * even with another name or address. On another machine:
 *
 * - With another name it is a clone. It sets the copied state aside and starts as a new host.
 * - With the same name the disk was moved, or restored from a backup. If the original is alive or returns
 *   within a day, the state was a copy after all and is refused, because two hosts cannot share a name.
 * - After `overlayd claim-state` (claim.ts) it counts as moved, whatever its name.
 *
 * Directories of earlier versions do not name their machine. Then the cluster decides, or else the operator.
 */
import { copyFileSync, existsSync, renameSync, statSync } from 'node:fs';
import { join } from 'node:path';
import type { Address } from '../../../proto/env.ts';
import { toHex } from '../../../proto/bytes.ts';
import { wallMs } from '../../platform/base/clock.ts';
import { ipFamily } from '../../platform/config/address.ts';
import type { RunConfig } from '../../platform/config/run-config.ts';
import { DOCKER_FILE } from '../../overlay/endpoints/endpoint-journal.ts';
import { forgetContainers } from '../../runtimes/docker/driver/driver-store.ts';
import { CONTAINERS_FILE } from '../../runtimes/docker/watcher/container-file.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { Log } from '../../platform/base/log.ts';
import { setting } from '../../platform/base/setting.ts';
import type { GossipKeys } from '../../cluster/keyring/gossip-keys.ts';
import { loadIdentity } from '../../cluster/identity/identity-file.ts';
import type { HostIdentity } from '../../cluster/identity/identity-file.ts';
import { askHosts } from '../../cluster/gossip/ask-hosts.ts';
import { ClusterFile } from '../../platform/store/cluster-file.ts';
import { ASIDE_PREFIX } from '../../platform/store/copied-states.ts';
import { ENCRYPTION_FILE } from '../../platform/store/encryption-file.ts';
import { KnownPeers } from '../../platform/store/known-peers.ts';
import { isRunning, membersAt } from '../../cluster/gossip/member-query.ts';
import type { LiveMember, QueryOptions } from '../../cluster/gossip/member-query.ts';
import { ORIGIN_FILE, isSameMachine, machineOf, readOrigin } from './origin-file.ts';
import type { Origin } from './origin-file.ts';
import { PinFile } from '../../cluster/identity/pin-file.ts';
import { resolveSeeds } from '../../cluster/gossip/seeds.ts';
import { makeDirectory, stateDirectoryError, syncDirectory } from '../../platform/store/disk.ts';
import { StateFile } from '../../platform/store/state-file.ts';

export interface IdentityParts {
  readonly config: Pick<RunConfig, 'stateDir' | 'nodeName' | 'advertiseAddr' | 'gossipPort' | 'join'>;
  /** undefined: gossip is not encrypted. */
  readonly keys: Pick<GossipKeys, 'encryption' | 'forget'> | undefined;
  readonly log: Log;
}

/** Files that a clone keeps and changes. They are copied, so that `overlayd claim-state` can undo that. */
export const SHARED_FILES = ['machine.json', 'identities.json', ENCRYPTION_FILE.name, DOCKER_FILE];
/**
 * Files that belong to one host only. The identity is moved last: while it is there, an interrupted start is
 * repeated.
 */
export const HOST_FILES = [
  'ranges',
  'endpoints.json',
  CONTAINERS_FILE,
  'flows.json',
  'page-key.json',
  'epoch',
  'identity',
];
/**
 * How long to wait for the original's reply; long enough for a busy host. Only used if the state directory's
 * origin is unclear.
 */
const ANSWER_MS = 2_000;
const ASKED_MAX = 16;
/** A file's time is set just after its creation. If it is much older than the inode, the file was copied. */
const COPIED_AFTER_MS = 10_000;

export interface OpenedIdentity {
  readonly identity: HostIdentity;
  /** The machine that wrote the state, if that was another one with our name and the state may be a copy. */
  readonly original: LiveMember | undefined;
}

/** Throws OverlaydError. */
export async function openIdentity(parts: IdentityParts): Promise<OpenedIdentity> {
  const { stateDir } = parts.config;
  const original = existsSync(join(stateDir, 'identity')) ? await findOrigin(parts) : undefined;
  const identity = await loadIdentity(stateDir);
  if (original === undefined) noteOrigin(parts);
  return { identity, original };
}

/** Watches for the original until the state certainly belongs to this machine. */
export function watchOriginal(
  parts: IdentityParts,
  original: LiveMember,
  onOriginal: (error: OverlaydError) => void,
): OriginWatch {
  const { config, log } = parts;
  return new OriginWatch({
    isBack: () => isRunning(original, queryOf(parts)),
    onBack: () => onOriginal(copiedState(config.stateDir, original)),
    onSettled: () => {
      try {
        noteOrigin(parts);
      } catch (err) {
        log.warn(
          { err },
          'the state directory could not be assigned to this machine; retrying at the next start',
        );
      }
    },
  });
}

/** Assigns the state to this machine. Throws OverlaydError. */
function noteOrigin({ config }: IdentityParts): void {
  const { stateDir, nodeName: node, advertiseAddr: ip, gossipPort: port } = config;
  new StateFile(stateDir, ORIGIN_FILE).write({ node, addr: { ip, port }, machine: machineOf(stateDir) });
}

/**
 * Sets a copy aside. Returns the original machine if the state seems to have been moved. Throws
 * OverlaydError.
 */
async function findOrigin(parts: IdentityParts): Promise<LiveMember | undefined> {
  const { config, log } = parts;
  const { stateDir, nodeName } = config;
  const origin = readOrigin(stateDir);
  const names = origin === undefined ? await writersOf(stateDir, log) : [origin.node];
  const isRenamed = names.length > 0 && !names.includes(nodeName);
  const isMoved =
    origin === undefined ? wasCopied(stateDir) : !isSameMachine(origin.machine, machineOf(stateDir));
  if (origin?.isClaimed === true && !isMoved) {
    const found = await findElsewhere(parts, [origin.node, nodeName], origin);
    if (found !== undefined) throw copiedState(stateDir, found);
    return isElsewhere(config, origin.addr) ? { name: origin.node, addr: origin.addr } : undefined;
  }
  if (origin !== undefined && !isMoved && !isRenamed) return undefined;
  if (isMoved && isRenamed) return setAside(parts, names[0]!);
  const found = await findElsewhere(parts, isRenamed ? names : [nodeName], origin);
  if (found !== undefined) {
    if (isRenamed) return setAside(parts, found.name);
    throw copiedState(stateDir, found);
  }
  if (origin === undefined && isRenamed) throw unsureState(stateDir, names[0]!, nodeName);
  return isMoved && origin !== undefined && isElsewhere(config, origin.addr)
    ? { name: nodeName, addr: origin.addr }
    : undefined;
}

function copiedState(stateDir: string, { name, addr }: LiveMember): OverlaydError {
  const asClone =
    readOrigin(stateDir)?.isClaimed === true
      ? `Otherwise delete ${stateDir} on this machine.`
      : `Otherwise give this host a unique name (its host name, or ${setting('node-name')}) and restart it: it then gets its own identity and addresses.`;
  return new OverlaydError(
    'OVL_STATE_COPIED',
    `"${name}" runs at ${addr.ip}, and the state in ${stateDir} is a copy of its state`,
    {
      hint: `If this machine replaces that one, stop and disable overlayd there, and start it here again. ${asClone}`,
    },
  );
}

function unsureState(stateDir: string, before: string, now: string): OverlaydError {
  return new OverlaydError(
    'OVL_STATE_UNSURE',
    `the state in ${stateDir} belongs to "${before}", but this host is "${now}": it was renamed or cloned`,
    {
      hint: `Renamed: start overlayd once with ${setting('node-name', before)}, then with the new name. Cloned: move ${stateDir} away, and start again.`,
    },
  );
}

/** Names that an earlier version used with this identity. */
async function writersOf(stateDir: string, log: Log): Promise<string[]> {
  const { signer } = await loadIdentity(stateDir);
  const own = toHex(signer.publicKey);
  return new PinFile(stateDir, log).read().flatMap(({ name, keyHex }) => (keyHex === own ? [name] : []));
}

function wasCopied(stateDir: string): boolean {
  const { birthtimeMs, mtimeMs } = statSync(join(stateDir, 'identity'));
  return birthtimeMs - mtimeMs > COPIED_AFTER_MS;
}

/** A live host with one of these names and another address. */
async function findElsewhere(
  parts: IdentityParts,
  names: readonly string[],
  origin: Origin | undefined,
): Promise<LiveMember | undefined> {
  const { config, log } = parts;
  const options = queryOf(parts);
  const known = new KnownPeers(config.stateDir, wallMs(), log).addresses;
  const { addresses } = await resolveSeeds(config.join, ipFamily(config.advertiseAddr));
  const asked = [...(origin === undefined ? [] : [origin.addr]), ...addresses, ...known]
    .filter((addr) => isElsewhere(config, addr))
    .slice(0, ASKED_MAX);
  const lists = await Promise.all(asked.map((addr) => membersAt(addr, options)));
  const found = new Map<string, LiveMember>();
  for (const member of lists.flatMap((list) => list ?? []))
    if (names.includes(member.name) && isElsewhere(config, member.addr))
      found.set(`${member.name} ${member.addr.ip} ${member.addr.port}`, member);
  // The cluster may not have detected its failure yet.
  const { answers } = await askHosts(found.keys(), { ask: (key) => isRunning(found.get(key)!, options) });
  return [...found].find(([key]) => answers.get(key) === true)?.[1];
}

const queryOf = ({ config, keys }: IdentityParts): QueryOptions => ({
  from: config.advertiseAddr,
  encryption: keys?.encryption,
  timeoutMs: ANSWER_MS,
});

const isElsewhere = (
  { advertiseAddr, gossipPort }: IdentityParts['config'],
  { ip, port }: Address,
): boolean => ip !== advertiseAddr || port !== gossipPort;

/** Continues an interrupted move: if the directory has the identity, it is complete. */
function freeDirectory(path: string): string {
  for (let number = 1; ; number++) {
    const directory = number === 1 ? path : `${path}-${number}`;
    if (!existsSync(join(directory, 'identity'))) return directory;
  }
}

/** An empty file is left, so that the clone stays closed and needs a token. */
function setMembershipAside(stateDir: string, aside: string): void {
  const own = new ClusterFile(stateDir);
  const content = own.read();
  if (content?.membership === undefined) return;
  new ClusterFile(aside).write(content);
  own.write({});
}

/** Throws OverlaydError. */
function setAside({ config, keys, log }: IdentityParts, original: string): undefined {
  const { stateDir } = config;
  const aside = freeDirectory(join(stateDir, `${ASIDE_PREFIX}${encodeURIComponent(original)}`));
  try {
    makeDirectory(aside);
    keys?.forget();
    setMembershipAside(stateDir, aside);
    for (const name of SHARED_FILES)
      if (existsSync(join(stateDir, name))) copyFileSync(join(stateDir, name), join(aside, name));
    forgetContainers(stateDir, log);
    for (const name of HOST_FILES)
      if (existsSync(join(stateDir, name))) renameSync(join(stateDir, name), join(aside, name));
    syncDirectory(aside);
    syncDirectory(stateDir);
  } catch (cause) {
    if (cause instanceof OverlaydError) throw cause;
    throw stateDirectoryError(`the copied state in ${aside}`, cause);
  }
  log.warn(
    { peer: original, path: aside },
    `the state of this host is a copy of "${original}": it starts with a new identity and without addresses; the copy was set aside`,
  );
}

// Watches for the return of the original machine while this host uses its state and name. After a day the
// state belongs to this machine.

interface OriginWatchOptions {
  readonly isBack: () => Promise<boolean>;
  /** The watch ends with a call of one of these two. */
  readonly onBack: () => void;
  readonly onSettled: () => void;
}

const CHECK_INTERVAL_MS = 5_000;
const SETTLED_AFTER_MS = 24 * 3600 * 1000;

export class OriginWatch {
  readonly #options: OriginWatchOptions;
  readonly #look: NodeJS.Timeout;
  #looksLeft = SETTLED_AFTER_MS / CHECK_INTERVAL_MS;
  #isClosed = false;

  constructor(options: OriginWatchOptions) {
    this.#options = options;
    this.#look = setInterval(() => void this.#ask(), CHECK_INTERVAL_MS);
  }

  close(): void {
    this.#isClosed = true;
    clearInterval(this.#look);
  }

  async #ask(): Promise<void> {
    const isBack = await this.#options.isBack();
    if (this.#isClosed || (!isBack && --this.#looksLeft > 0)) return;
    this.close();
    if (isBack) this.#options.onBack();
    else this.#options.onSettled();
  }
}
