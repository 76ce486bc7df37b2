/** What every step of a history (steps.ts) gets. */
import type { Host } from './host.ts';
import type { Promises } from './promises.ts';
import type { VirtualIps } from './virtual-ips.ts';
import type { World } from './world.ts';

export interface Context {
  readonly world: World;
  readonly promises: Promises;
  readonly virtualIps: VirtualIps;
  readonly host: Host;
  readonly newHost: (name: string) => Host;
}

export type Actor = Pick<Context, 'world' | 'host'>;

/** The result is shown in the trace. A Refusal means that the step was not executed. */
export type Step = (context: Context, ...words: string[]) => unknown;

export const clockOf = ({ scheduler }: World, { machine }: Host): number =>
  scheduler.now + machine.clockErrorMs;
