/** The events that a pool reports to its host. */
import type { Block } from './block.ts';

export type PoolEvent =
  /**
   * This host's allocation was taken over, or is void because the pool was created earlier
   * elsewhere.
   */
  | { readonly type: 'lost'; readonly reason: 'taken-over' | 'other-lineage'; readonly by: string }
  | { readonly type: 'took-over'; readonly host: string; readonly blocks: readonly Block[] }
  /**
   * A census has given this host the blocks, or this host has left them to another member that claims them
   * too.
   */
  | { readonly type: 'freed' | 'yielded'; readonly blocks: readonly Block[] }
  /** This host owns all addresses of its containers again (regaining.ts). */
  | { readonly type: 'regained' }
  /** A container of this host has an address that its owner has given to another container. */
  | { readonly type: 'duplicate'; readonly address: bigint }
  /** This host cannot regain the block that its Docker allocates from. */
  | { readonly type: 'docker-lost'; readonly blocks: readonly Block[] };
