/** The steps of `overlayd deploy`: plan, ask, create the networks, send the files, and roll out. */
import { createInterface } from 'node:readline/promises';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { ClientOptions } from '../../platform/cli/client-command.ts';
import { EXIT } from '../../platform/cli/context.ts';
import type { CliContext } from '../../platform/cli/context.ts';
import { printJson, printNotes, printable } from '../../platform/cli/output.ts';
import { withProject } from './open-project.ts';
import { makePlan } from './planning/plan.ts';
import type { PlanRequest } from './planning/plan.ts';
import { describeStep, isChange } from './planning/steps.ts';
import { progressOf } from './progress.ts';
import { rollOut } from './rollout/rollout.ts';

export interface DeployFlags extends Omit<PlanRequest, 'names'>, Pick<ClientOptions, 'output'> {
  readonly yes?: true;
  readonly dryRun?: true;
  /** In milliseconds. */
  readonly timeout?: number;
}

/** Throws OverlaydError. */
export function deploy(context: CliContext, names: readonly string[], flags: DeployFlags): Promise<void> {
  return withProject(context, flags, async (project) => {
    const progress = progressOf(context);
    const plan = await makePlan(project, { ...flags, names }, progress);
    const { steps, warnings } = plan;
    const changed = steps.some(isChange);
    const isJson = flags.output === 'json';
    const print = isJson ? context.err : context.out;

    printNotes(context, warnings);
    for (const step of steps) print(`${printable(describeStep(step))}\n`);

    if (flags.dryRun) {
      if (changed) context.exitCode = EXIT.failed;
    } else {
      if (changed && !flags.yes) await confirm(project.name);
      await rollOut(plan, { progress, timeoutMs: flags.timeout ?? Infinity });
    }

    if (isJson) printJson(context, { project: project.name, changed, steps, warnings });
    else if (!changed) print(`Project ${project.name} is up to date.\n`);
    else if (!flags.dryRun) print(`Project ${project.name} is deployed.\n`);
  });
}

async function confirm(project: string): Promise<void> {
  if (!process.stdin.isTTY) {
    throw new OverlaydError('OVL_USAGE', 'cannot ask for your consent without a terminal', {
      hint: 'To make these changes, repeat the command with --yes.',
      exitCode: EXIT.usage,
    });
  }
  using terminal = createInterface({ input: process.stdin, output: process.stderr });
  const closed = new Promise<string>((resolve) => terminal.once('close', () => resolve('')));
  const asked = terminal.question(`Deploy project ${project}? [y/N] `).catch(() => '');
  if (/^y(es)?$/i.test((await Promise.race([asked, closed])).trim())) return;
  throw new OverlaydError('OVL_DEPLOY_CANCELLED', 'cancelled; no container was changed');
}
