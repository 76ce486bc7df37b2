/**
 * Ends a daemon during a step, and starts it again. `crash 2 update a red policy=deny` kills the daemon on
 * host a after its second change of the disk (disk.ts) during the step's commands. `blackout` cuts the power
 * instead. A step that needs fewer changes is interrupted at the instant of its end.
 */
import type { Interruption } from './conditions.ts';
import type { Context } from './step-context.ts';
import { STEPS } from './steps.ts';

export async function runInterrupted(
  context: Context,
  { kind, changes }: Interruption,
  take: () => unknown,
): Promise<unknown> {
  const { world, host } = context;
  const restart = async (): Promise<void> => {
    world.crash = undefined;
    await STEPS[kind === 'crash' ? 'restart' : 'reboot'](context);
  };

  world.crash = { host, changesLeft: changes, restart };
  const result = await take();
  if (world.crash !== undefined) await restart();

  // Other hosts would soon repair a loss.
  await world.check();
  return result;
}
