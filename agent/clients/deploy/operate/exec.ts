/** `overlayd compose exec`: chooses a container, and lets Compose run the command in it. */
import { once } from 'node:events';
import { writeFile } from 'node:fs/promises';
import { constants } from 'node:os';
import { join } from 'node:path';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { listed } from '../../../platform/base/findings/limits.ts';
import { EXIT } from '../../../platform/cli/context.ts';
import type { CliContext } from '../../../platform/cli/context.ts';
import { printNotes, printable } from '../../../platform/cli/output.ts';
import type { ProjectContainer } from '../../compose/engine/containers.ts';
import { knownHost } from '../../compose/known-hosts.ts';
import type { OpenProject } from '../open-project.ts';
import type { HostLink } from '../remote/interface.ts';
import { askProjectHosts, reportSilent } from './project-hosts.ts';
import { stubProject } from './stub-project.ts';

const SIGNALLED = 128;

interface ExecRequest {
  readonly service: string;
  readonly argv: readonly string[];
  readonly host?: string;
  readonly index?: number;
  readonly tty?: boolean;
  readonly user?: string;
  readonly workdir?: string;
  readonly env?: readonly string[];
}

interface Candidate {
  readonly link: HostLink;
  readonly container: ProjectContainer;
}

/** The exit code becomes that of the command. Throws OverlaydError. */
export async function exec(context: CliContext, project: OpenProject, request: ExecRequest): Promise<void> {
  const { service, argv, tty, user, workdir, env = [] } = request;
  const { link, container } = await choose(context, project, request);
  printNotes(context, [`running in ${container.name} on host ${link.name}`]);

  const file = join(project.scratch, 'exec.yaml');
  await writeFile(file, stubProject(project.outline, [service]));
  const hasTerminal = tty === true && process.stdin.isTTY && process.stdout.isTTY;
  const flags = [
    `--index=${container.number}`,
    ...(hasTerminal ? [] : ['-T']),
    ...(user === undefined ? [] : [`--user=${user}`]),
    ...(workdir === undefined ? [] : [`--workdir=${workdir}`]),
    ...env.map((assignment) => `--env=${assignment}`),
  ];
  const words = ['-p', project.name, '-f', file, 'exec', ...flags, '--', service, ...argv];
  const child = link.compose.spawn(words, 'inherit');
  project.signal.addEventListener('abort', () => child.kill());

  const [status, signal] = (await once(child, 'exit')) as [number | null, NodeJS.Signals];
  // If the link has ended, the status is not the command's.
  if (status !== 0) await link.docker.release();
  context.exitCode = status ?? SIGNALLED + constants.signals[signal];
}

/** Prefers a container that is not unhealthy, and then one of this machine. */
async function choose(context: CliContext, project: OpenProject, request: ExecRequest): Promise<Candidate> {
  const { service, host, index } = request;
  const known = project.cluster.hosts.map(({ name }) => name);
  const only = host === undefined ? undefined : knownHost(host, '--host', known);
  const { asked, silent } = await askProjectHosts(project, [service], only);

  const running = asked
    .flatMap(({ link, containers }) => containers.map((container) => ({ link, container })))
    .filter(({ container }) => container.status === 'running' && !container.isOneOff);
  const rank = ({ link, container }: Candidate): number =>
    ((container.health?.status ?? 'healthy') === 'healthy' ? 0 : 2) + (link.isLocal ? 0 : 1);
  const [chosen] = running
    .filter(({ container }) => index === undefined || container.number === index)
    .sort((a, b) => rank(a) - rank(b));
  if (chosen !== undefined) return chosen;

  const expected = silent.find(({ isExpected }) => isExpected);
  if (expected !== undefined) throw expected.error;
  reportSilent(context, silent);
  const which = `${index === undefined ? '' : ` with the number ${index}`}${only ? ` on host ${only}` : ''}`;
  const others = running.map(({ link, container }) => `${container.name} on ${link.name}`);
  const hint =
    others.length > 0 ? `It has ${listed(others)}.` : '"overlayd compose ps --all" lists its containers.';
  throw new OverlaydError(
    'OVL_NOT_FOUND',
    printable(`service "${service}" has no running container${which}`),
    {
      hint: printable(hint),
      exitCode: EXIT.notFound,
    },
  );
}
