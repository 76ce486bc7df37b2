/** Runs `overlayd apply`: compares, checks, changes and reports. */
import { OverlaydError } from '../../platform/base/errors.ts';
import { EXIT } from '../../platform/cli/context.ts';
import type { CliContext } from '../../platform/cli/context.ts';
import { printJson, printNotes, printable } from '../../platform/cli/output.ts';
import { formatPorts } from '../../platform/config/port-ranges.ts';
import { awaitArrival } from '../../overlay/networks/commands/arrival.ts';
import { checkWarnings, confirmMeshPorts, unknownHosts } from '../../overlay/ports/host-check.ts';
import { checkPlan } from './check.ts';
import type { Api } from './cluster.ts';
import { differenceText } from './difference.ts';
import type { Difference } from './difference.ts';
import { execute } from './execute.ts';
import type { Outcome } from './execute.ts';
import type { ClusterFile } from './model.ts';
import { makePlan } from './plan.ts';
import type { Plan } from './plan.ts';
import { requestsOf } from './requests.ts';
import { orderSteps } from './steps.ts';

export interface ApplyOptions {
  readonly isDryRun: boolean;
  readonly prunes: boolean;
  readonly isJson: boolean;
}

/** Rejects with OverlaydError. */
export async function applyFile(
  context: CliContext,
  api: Api,
  file: ClusterFile,
  { isDryRun, prunes, isJson }: ApplyOptions,
): Promise<void> {
  const warnings = new Set<string>();
  const warn = (texts: readonly string[] = []): void => {
    for (const text of texts) {
      if (!warnings.has(text)) printNotes(context, [text]);
      warnings.add(text);
    }
  };

  const plan = await makePlan(api, file, prunes).catch(asRefusal);
  const { differences, removals, transitions } = plan;
  if (!isJson)
    for (const each of differences) context.out(`${printable(differenceText(each))}\n`, 'verbatim');

  warn([...file.warnings, ...plan.cluster.warnings]);
  const targets = removals.map(({ settings }) => ({ network: settings.name, reference: settings.id }));
  const steps = orderSteps(targets, transitions);
  warn(await checkPlan(api, plan, steps).catch(asRefusal));

  const unconfirmed = new Set<string>();
  const end = (outcome: Outcome): void => {
    warn(outcome.warnings);
    for (const host of outcome.unconfirmed ?? []) unconfirmed.add(host);
  };
  if (!isDryRun) {
    const requests = requestsOf(steps);
    await execute(api, requests, {
      begin(number, description) {
        if (context.errWidth !== undefined) context.err(`[${number}/${requests.length}] ${description}\n`);
      },
      end,
    });
    end(await confirmNetworks(api, plan));
    (await confirmPorts(api, plan)).forEach(end);
  }

  if (isJson) {
    const result = { changed: steps.length > 0, dryRun: isDryRun, differences };
    printJson(context, { ...result, unconfirmed: [...unconfirmed].sort(), warnings: [...warnings] });
  } else context.out(summaryOf(differences, isDryRun));

  if (isDryRun && differences.length > 0) context.exitCode = EXIT.failed;
}

/** A dry run reports differences with the exit code 1, so an error before the first change has another. */
function asRefusal(error: unknown): never {
  if (!(error instanceof OverlaydError) || error.exitCode !== EXIT.failed) throw error;

  const { code, message, hint, details } = error;
  throw new OverlaydError(code, message, {
    ...(hint && { hint }),
    details,
    cause: error,
    exitCode: EXIT.usage,
  });
}

/** Waits until the hosts have the new networks. A host that lacks one would delay all further waits too. */
async function confirmNetworks(api: Api, { transitions }: Plan): Promise<Outcome> {
  for (const { network: name } of transitions.filter(({ creation }) => creation !== undefined)) {
    const arrival = await awaitArrival(api, name);
    if (arrival.warnings.length > 0) return arrival;
  }
  return {};
}

/** Waits until the hosts have opened and closed the mesh ports, and names the hosts that have not. */
async function confirmPorts(api: Api, { transitions }: Plan): Promise<Outcome[]> {
  const confirm = async (key: 'openedPorts' | 'closedPorts', wanted: 'open' | 'closed'): Promise<Outcome> => {
    const ports = transitions.flatMap(({ change }) => change[key]);
    if (ports.length === 0) return {};

    const check = await confirmMeshPorts(api, formatPorts(ports));
    return { warnings: checkWarnings(check, wanted), unconfirmed: unknownHosts(check) };
  };
  return Promise.all([confirm('openedPorts', 'open'), confirm('closedPorts', 'closed')]);
}

function summaryOf(differences: readonly Difference[], isDryRun: boolean): string {
  const count = (wanted: Difference['action']): number =>
    differences.filter(({ action }) => action === wanted).length;
  const [added, changed, removed, kept] = [count('add'), count('change'), count('remove'), count('keep')];
  if (differences.length === 0) return 'The cluster matches the file.\n';

  const done = isDryRun
    ? `${added} to add, ${changed} to change, ${removed} to remove. This dry run has changed nothing.`
    : `${added} added, ${changed} changed, ${removed} removed.`;
  const rest = 'Only the cluster has what "?" marks. Add that to the file, or remove it with --prune.';

  return kept === 0 ? `${done}\n` : `${done}\n${rest}\n`;
}
