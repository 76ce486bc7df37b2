/** A simulated closed cluster whose hosts start with the address pool of the previous release. */
import { pathToFileURL } from 'node:url';
import { savedPoolSchema } from '../../agent/overlay/ipam/range-file-format.ts';
import { withoutLeases } from '../../agent/platform/store/migrations/range-leases.ts';
import { blockText } from '../../proto/ipam/block.ts';
import type { Block } from '../../proto/ipam/block.ts';
import { RangePool } from '../../proto/ipam/pool/range-pool.ts';
import type { RangePoolOptions } from '../../proto/ipam/pool/range-pool.ts';
import type { SavedPool } from '../../proto/ipam/state/saved.ts';
import type { Held, RangeHost } from '../sim/range-cluster.ts';
import { RangeFleet } from '../sim/range-fleet.ts';

export const LEASE_MS = 60_000;
/** A status of replica records that only hosts with leases know. */
const PROMISED = 2;

export interface UpgradedFleet extends RangeFleet {
  /** Whether the hosts of the previous release lease their ranges. */
  usesLeases: boolean;
  /** Restarts a host with this version, and migrates its range file. */
  upgrade(host: RangeHost): void;
}

/** `program` is the main.js of the previous release. */
export async function upgradedFleetClass(program: string) {
  const load = <T>(path: string): Promise<T> =>
    import(new URL(path, pathToFileURL(program)).href) as Promise<T>;
  const released = await load<{ RangePool: typeof RangePool }>('../proto/ipam/pool/range-pool.js');
  const format = await load<{ savedPoolContent(saved: SavedPool): object }>(
    'overlay/ipam/range-file-format.js',
  );

  const migrated = (saved: SavedPool): SavedPool => {
    const blocksAsText = (_: string, part: Partial<Block> | null): unknown =>
      part?.base === undefined ? part : blockText(part as Block, 4);
    const text = JSON.stringify(format.savedPoolContent(saved), blocksAsText);
    const holding = withoutLeases(JSON.parse(text) as Parameters<typeof withoutLeases>[0]);
    return savedPoolSchema.parse(JSON.parse(JSON.stringify(holding)));
  };

  return class extends RangeFleet implements UpgradedFleet {
    usesLeases = false;
    readonly #upgraded = new Set<RangeHost>();

    upgrade(host: RangeHost): void {
      if (this.#upgraded.has(host)) return;
      this.crash(host, true);
      this.note(`upgrade ${host.name}`);
      this.#upgraded.add(host);
      host.disk &&= { ...host.disk, saved: migrated(host.disk.saved) };
      this.start(host);
    }

    #hasLease(host: RangeHost): boolean {
      return this.usesLeases && !this.#upgraded.has(host);
    }

    protected override poolClassOf(host: RangeHost): typeof RangePool {
      if (this.#upgraded.has(host)) return RangePool;
      const hasLease = this.#hasLease(host);
      const clock = (): number => this.clock(host);
      return class extends released.RangePool {
        constructor(now: number, options: RangePoolOptions, saved?: SavedPool) {
          super(now, Object.assign({ leaseMs: LEASE_MS }, options), saved);
          if (hasLease) this.setMembers = () => undefined;
        }

        override usable(): readonly Block[] {
          return (super.usable as (now: number) => readonly Block[]).call(this, clock());
        }
      };
    }

    /** The daemon drops the records that its pool cannot read. */
    protected override accepts(host: RangeHost, item: Held): boolean {
      const isUnreadable =
        item.table === 'replica' && item.value?.[1] === PROMISED && this.#upgraded.has(host);
      return !isUnreadable && super.accepts(host, item);
    }

    /** The upgrade drops the copies of leases, so it needs the disks of their owners. */
    protected override isOnlyCopy(host: RangeHost): boolean {
      return this.usesLeases || super.isOnlyCopy(host);
    }

    /** A host loses the addresses of its containers when its lease expires. */
    protected override tookOver(name: string): void {
      const host = this.hosts.find((each) => each.name === name);
      if (host !== undefined && (this.#hasLease(host) || host.disk?.saved.unconfirmedBy !== undefined))
        host.inUse.clear();
    }
  };
}
