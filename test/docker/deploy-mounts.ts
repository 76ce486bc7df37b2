/** What the tests of a deployed project's files share. */
import type { DeployBed, DeployShell } from './deploy-bed.ts';
import { IMAGE } from './engine.ts';

export const STORE = '.local/share/overlayd/projects';
export const IDLE = `command: [sleep, '9999'], stop_signal: SIGKILL`;
export const SERVICE = `image: '${IMAGE}', ${IDLE}`;

/** Returns the services that the deployment has changed. */
export async function deploy(shell: DeployShell): Promise<string[]> {
  const { stdout } = await shell.must('overlayd deploy --yes -o json');
  const { steps } = JSON.parse(stdout) as { steps: { action: string; service?: string }[] };
  return steps.flatMap(({ action, service }) => (action === 'wait' ? [] : (service ?? []))).sort();
}

export function inside(bed: DeployBed, host: string, container: string, ...words: string[]): Promise<string> {
  return bed.engine(host).docker('exec', container, 'busybox', ...words);
}
