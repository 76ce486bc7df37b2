/**
 * Hosts with their pools, files and what they hand out, in virtual time. Records and messages are there at
 * the next step; a second `start` of a host is its next run, on the same disk.
 */
import { join } from 'node:path';
import { Signal } from '../../../../agent/platform/base/signal.ts';
import type { EndpointSeen } from '../../../../agent/overlay/ipam/collisions.ts';
import { HandOut } from '../../../../agent/overlay/ipam/hand-out.ts';
import type { NetworkPool, PodCidrs } from '../../../../agent/overlay/ipam/network-pool.ts';
import { PoolSet } from '../../../../agent/overlay/ipam/pool-set.ts';
import type { PoolSetOptions } from '../../../../agent/overlay/ipam/pool-set.ts';
import type { NetworkDefinition } from '../../../../agent/overlay/networks/interface.ts';
import { decodeRangeMessage } from '../../../../proto/ipam/ask.ts';
import { halves } from '../../../../proto/ipam/block.ts';
import { Members } from '../../../../proto/ipam/members.ts';
import { fromHex, toHex } from '../../../../proto/bytes.ts';
import type { StateChange, StateNode, Table } from '../../../../proto/state/interface.ts';
import { stateOf } from '../../../sim/range-cluster.ts';
import { recordingLog, type Line } from '../../recording-log.ts';
import { NO_WORKERS } from '../networks/roles.ts';

const STEP_MS = 100;

export const BLUE: NetworkDefinition = {
  id: 'b'.repeat(32),
  name: 'blue',
  vni: 7,
  subnet: '10.42.0.0/24',
  mtu: 1_450,
  encrypted: false,
  internal: false,
  labels: {},
  createdBy: 'a',
};

export interface PoolHost {
  readonly name: string;
  readonly directory: string;
  readonly pools: PoolSet;
  readonly handOut: HandOut;
  readonly lines: readonly Line[];
  /** Of BLUE, IPv4. */
  readonly pool: NetworkPool;
}

export class PoolHosts {
  now = 10_000;
  endpoints: EndpointSeen[] = [];
  networks: NetworkDefinition[] = [BLUE];
  /** Ids of networks that were removed for good. */
  readonly gone = new Set<string>();
  /** For each network that has merged into another one, the ID of that network. */
  readonly aliases = new Map<string, string>();
  /** The keys of the members, by name. A host becomes a member when it starts. */
  members: ReadonlyMap<string, string> = new Map();
  /** The hosts that have a backup host. */
  readonly ephemeral = new Set<string>();
  isConfigured = false;
  /** The host that reads the networks now has just created or renumbered them. */
  isNew = false;
  readonly hosts = new Map<string, PoolHost>();
  /** By the name of the host. */
  readonly podCidrs = new Map<string, () => PodCidrs | undefined>();
  readonly clock = { now: (): number => this.now, soon: (): void => undefined };
  readonly #directory: string;
  /** What is said, under table and key, by owner. */
  readonly #board = new Map<string, Map<string, Uint8Array>>();
  readonly #changes: StateChange[] = [];
  readonly #messages: { from: string; to: string; bytes: Uint8Array }[] = [];
  #runs = 0;

  constructor(directory: string) {
    this.#directory = directory;
  }

  start(name: string, session = ++this.#runs): PoolHost {
    if (!this.members.has(name)) this.members = new Map([...this.members, [name, name]]);
    const { log, lines } = recordingLog();
    const directory = join(this.#directory, name);
    const endpoints = (): readonly EndpointSeen[] => this.endpoints;
    const pools = new PoolSet({
      self: name,
      stateDir: directory,
      state: { ...this.state(name), epoch: BigInt(session) },
      networks: this.known,
      isConfigured: () => this.isConfigured,
      membership: this.membershipOf(name),
      alive: () => this.hosts.keys(),
      isSettled: () => true,
      send: (to, bytes) => this.#messages.push({ from: name, to, bytes }),
      onSaved: (pool, error) => pool.endSave(this.now, error),
      podCidrs: () => this.podCidrs.get(name)?.(),
      log,
    });
    const handOut = new HandOut({ self: name, pools, clock: this.clock, endpoints });
    const host = {
      name,
      directory,
      pools,
      handOut,
      lines,
      get pool(): NetworkPool {
        return pools.get(BLUE.id, 4);
      },
    };
    this.hosts.set(name, host);
    pools.sync(this.now);
    this.#reportAlive();
    return host;
  }

  membershipOf(name: string): PoolSetOptions['membership'] {
    return {
      keys: () => this.members,
      of: () => new Members(this.members, this.ephemeral.has(name) ? 'ephemeral' : 'permanent'),
      recall: () => undefined,
    };
  }

  /** What it said is still heard of, as the state layer keeps it. */
  stop(name: string): void {
    this.hosts.delete(name);
    this.#reportAlive();
  }

  #reportAlive(): void {
    for (const { pools } of this.hosts.values())
      for (const { pool } of pools) pool.setAlive(new Set(this.hosts.keys()));
  }

  run(ms: number): void {
    for (const endMs = this.now + ms; this.now < endMs; this.now += STEP_MS) {
      const changes = this.#changes.splice(0);
      const messages = this.#messages.splice(0);
      for (const { pools, name } of this.hosts.values()) {
        pools.updateMembers(this.now);
        pools.handleChanges(changes);
        for (const { from, to, bytes } of messages) {
          if (to !== name) continue;
          const message = decodeRangeMessage(bytes);
          pools.byKey(message.pool)?.handleMessage(this.now, from, message);
        }
        for (const pool of pools) {
          if (pool.pool.nextDeadline() <= this.now) pool.pool.handleDeadline(this.now);
          pool.pump(this.now);
        }
      }
    }
  }

  readonly known = {
    list: (): readonly NetworkDefinition[] => this.networks,
    find: (nameOrId: string): NetworkDefinition | undefined =>
      this.networks.find(
        ({ id, name }) => id === (this.aliases.get(nameOrId) ?? nameOrId) || name === nameOrId,
      ),
    isGone: (id: string): boolean => this.gone.has(id),
    isNew: (): boolean => this.isNew,
    changed: new Signal(),
  };

  /** What a host says of the pools, and what it hears of them. */
  state(self: string): StateNode {
    const change = (table: Table, keyHex: string): Map<string, Uint8Array> => {
      this.#changes.push({ scope: 0, table, keyHex });
      const id = `${table} ${keyHex}`;
      const said = this.#board.get(id) ?? new Map<string, Uint8Array>();
      this.#board.set(id, said);
      return said;
    };
    const state: Pick<StateNode, 'put' | 'delete' | 'claims' | 'records' | 'rights'> = {
      rights: NO_WORKERS,
      put: (_now, _scope, table, key, value) => void change(table, toHex(key)).set(self, value),
      delete: (_now, _scope, table, key) => void change(table, toHex(key)).delete(self),
      claims: (_scope, table, keyHex) =>
        [...(this.#board.get(`${table} ${keyHex}`) ?? [])].map(([owner, value]) => ({
          owner,
          held: false,
          value,
          hlc: 0n,
        })),
      records: (scope, table) =>
        [...this.#board].flatMap(([id, said]) => {
          const [of, keyHex = ''] = id.split(' ');
          if (Number(of) !== table) return [];
          const key = fromHex(keyHex);
          return [...said].map(([owner, value]) => ({ scope, owner, table, key, value, hlc: 0n }));
        }),
    };
    return state as StateNode;
  }

  /** `address` from the range of that host, or from outside of all. */
  endpoint(owner: string, mac: number, ...ips: string[]): void {
    this.endpoints.push({ owner, mac, ips });
  }
}

/** Host a has created the pool, and b has its upper half. */
export async function twoHosts(
  directory: string,
  roleOfB: 'permanent' | 'ephemeral' = 'permanent',
): Promise<{ cluster: PoolHosts; a: PoolHost; b: PoolHost; atB: string }> {
  const cluster = new PoolHosts(directory);
  if (roleOfB === 'ephemeral') cluster.ephemeral.add('b');
  const a = cluster.start('a');
  const b = cluster.start('b');
  cluster.run(2_500);
  const [low, high] = halves(a.pool.subnet);
  stateOf(a.pool.pool.view).change({ own: [low] });
  stateOf(b.pool.pool.view).change({ own: [high] });
  cluster.run(500);
  const asked = b.handOut.request('blue', { family: 4 });
  cluster.run(10_000);
  return { cluster, a, b, atB: await asked };
}
