/** The two tables for the rules of path-rules.ts. Each lives as long as the sender that it restricts. */
import { randomBytes } from 'node:crypto';
import { TableKeeper } from '../../platform/io/netfilter/nft-keeper.ts';
import type { TableContent } from '../../platform/io/netfilter/nft-keeper.ts';

/** `inet overlayd-vx`. It outlives the daemon, because the vxlan device does. */
export function fastPathTable(): TableKeeper {
  return new TableKeeper({ family: 'inet', table: 'overlayd-vx' }, 'persistent');
}

/**
 * `inet overlayd-data-PORT`. It belongs to this process, so a reload of the host's firewall cannot remove it,
 * and it ends with the daemon's sockets. Before Linux 5.12 it is a persistent table.
 */
export class DataPortTable {
  readonly #name: string;
  #keeper: TableKeeper | undefined;
  #inherited: number | undefined;

  /** `inherited` is the socket through which the previous run owns the table. */
  constructor(dataPort: number, inherited?: number) {
    this.#inherited = inherited;
    this.#name = `overlayd-data-${dataPort}`;
  }

  /** Throws OverlaydError. */
  sync(content: TableContent): void {
    this.#keeper ??= this.#create(content);
    this.#keeper.sync(content);
  }

  /** The socket that owns the table. Undefined for a persistent table. */
  get socket(): number | undefined {
    return this.#keeper?.isOwned === true ? this.#keeper.socket : undefined;
  }

  /** Throws OverlaydError. */
  close(): void {
    if (this.#keeper?.isOwned === true) this.#keeper.close();
    else this.#keeper?.remove();
  }

  /** Another daemon may own the name, if it has the same port on another address. */
  #create(content: TableContent): TableKeeper {
    for (const table of [this.#name, `${this.#name}-${randomBytes(4).toString('hex')}`]) {
      const keeper = new TableKeeper({ family: 'inet', table }, 'owned', this.#inherited);
      this.#inherited = undefined;
      try {
        keeper.sync(content);
        return keeper;
      } catch {
        keeper.close();
      }
    }
    return new TableKeeper({ family: 'inet', table: this.#name }, 'persistent');
  }
}
