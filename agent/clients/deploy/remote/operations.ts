/** The operations that `HostLink.call` can run on a host, by name. */
import { FILE_OPERATIONS } from '../files/host/operations.ts';
import type { HostOperation } from './interface.ts';

export const OPERATIONS: Readonly<Record<string, HostOperation>> = { ...FILE_OPERATIONS };
