import { OwnRole } from '../../../../agent/overlay/networks/own-role.ts';
import { Rights } from '../../../../proto/state/trust/rights.ts';

/** The rights in a cluster without workers. */
export const NO_WORKERS = new Rights({ networksOf: () => undefined, admitted: undefined });

export const ADMINISTRATOR = new OwnRole({
  self: 'a',
  state: { rights: NO_WORKERS, administrators: () => ['a'] },
});
