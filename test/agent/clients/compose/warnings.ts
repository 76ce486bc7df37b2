/** The warnings for a project on a cluster with the hosts a and b. */
import { projectWarnings } from '../../../../agent/clients/compose/project-warnings.ts';
import { deploymentOf } from './deployments.ts';
import type { Situation } from './deployments.ts';
import { projectOf } from './projects.ts';
import type { Services } from './projects.ts';

/** Each warning is a line. */
export function warningsOf(services: Services, situation: Situation = {}): string {
  const project = projectOf(services, situation.top);
  return projectWarnings(project, deploymentOf(services, situation), '/run/overlayd/overlayd.sock').join(
    '\n',
  );
}

export const bind = (source: string, isReadOnly = false): object => ({
  volumes: [{ type: 'bind', source, read_only: isReadOnly }],
});
