/** `overlayd compose ps`. */
import type { ClientOptions } from '../../../platform/cli/client-command.ts';
import { naturalOrder } from '../../../platform/base/findings/limits.ts';
import type { CliContext } from '../../../platform/cli/context.ts';
import { humanDuration, printRows, printable } from '../../../platform/cli/output.ts';
import type { Column } from '../../../platform/cli/output.ts';
import type { ProjectContainer } from '../../compose/engine/containers.ts';
import type { OpenProject } from '../open-project.ts';
import type { HostLink } from '../remote/interface.ts';
import { askProjectHosts, reportSilent } from './project-hosts.ts';

const LIVE_STATES = ['running', 'paused', 'restarting'];
const SHORT_ID_LENGTH = 12;

/** A row of `-o json`. */
interface ContainerRow {
  readonly host: string;
  readonly service: string;
  readonly name: string;
  readonly id: string;
  readonly image: string;
  readonly state: string;
  /** Only for a running container with a health check. */
  readonly health: string | undefined;
  /** Only for a container that has exited. */
  readonly exitCode: number | undefined;
  readonly restarts: number;
  readonly uptimeSeconds: number | undefined;
}

const COLUMNS: readonly Column<ContainerRow>[] = [
  { title: 'SERVICE', value: ({ service }) => printable(service) },
  { title: 'HOST', whole: true, value: ({ host }) => printable(host) },
  { title: 'NAME', whole: true, value: ({ name }) => printable(name) },
  {
    title: 'STATE',
    value: ({ state, exitCode }) => printable(exitCode === undefined ? state : `${state} (${exitCode})`),
  },
  { title: 'HEALTH', value: ({ health }) => health && printable(health) },
  {
    title: 'UPTIME',
    spare: true,
    value: ({ uptimeSeconds }) => (uptimeSeconds === undefined ? undefined : humanDuration(uptimeSeconds)),
  },
  { title: 'IMAGE', spare: true, value: ({ image }) => printable(image) },
  { title: 'RESTARTS', wide: true, align: 'right', value: ({ restarts }) => restarts },
  { title: 'ID', wide: true, value: ({ id }) => printable(id.slice(0, SHORT_ID_LENGTH)) },
];

export async function ps(
  context: CliContext,
  project: OpenProject,
  names: readonly string[],
  options: ClientOptions & { readonly all?: boolean },
): Promise<void> {
  const { asked, silent } = await askProjectHosts(project, names);
  const isShown = ({ status, isOneOff }: ProjectContainer): boolean =>
    options.all === true || (LIVE_STATES.includes(status) && !isOneOff);
  const rows = asked
    .flatMap(({ link, containers }) => containers.filter(isShown).map((each) => rowOf(link, each)))
    .sort((a, b) => naturalOrder(a.service, b.service));
  printRows(context, options, rows, COLUMNS);
  reportSilent(context, silent);
}

function rowOf({ name: host, clockOffsetMs }: HostLink, container: ProjectContainer): ContainerRow {
  const { service, name, id, image, status, health, exitCode, restarts, startedMs } = container;
  const isRunning = status === 'running';
  const uptimeMs = Math.max(0, Date.now() + clockOffsetMs - startedMs);
  return {
    host,
    service,
    name,
    id,
    image,
    state: status,
    health: isRunning ? health?.status : undefined,
    exitCode: status === 'exited' || status === 'restarting' ? exitCode : undefined,
    restarts,
    uptimeSeconds: isRunning ? Math.floor(uptimeMs / 1000) : undefined,
  };
}
