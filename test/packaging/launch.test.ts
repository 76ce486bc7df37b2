/** The unit's launcher, with a shell script in place of the daemon. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { fileURLToPath } from 'node:url';
import t from 'tap';

const LAUNCH = fileURLToPath(new URL('../../../packaging/launch.sh', import.meta.url));
/** It ends by itself after half a minute. */
const IDLE = 'echo ready; for i in $(seq 1500); do sleep 0.02; done; exit 99';

/** Sends the signals as systemd does. Resolves to the launcher's exit code and signal. */
async function endOf(traps: string, ...signals: NodeJS.Signals[]): Promise<unknown[]> {
  const launcher = spawn(LAUNCH, ['sh', '-c', `${traps}; ${IDLE}`], { stdio: ['ignore', 'pipe', 'ignore'] });
  await once(launcher.stdout, 'data');
  for (const signal of signals) launcher.kill(signal);
  launcher.kill('SIGCONT');
  return once(launcher, 'exit');
}

void t.test('the launcher forwards signals, and ends like the daemon', async (test) => {
  test.strictSame(await endOf('trap "exit 0" TERM', 'SIGTERM'), [0, null]);
  test.strictSame(await endOf('trap "exit 3" HUP', 'SIGHUP'), [3, null]);
  test.strictSame(await endOf('true', 'SIGTERM'), [null, 'SIGTERM']);
  test.strictSame(await endOf('trap "kill -KILL $$" HUP', 'SIGHUP'), [null, 'SIGKILL']);
});

void t.test('in a restart, the launcher ends when the daemon asks for it', async (test) => {
  const handOver = 'trap "kill -USR2 $LAUNCHER_PID; sleep 1; exit 5" USR2';
  for (let round = 0; round < 10; round++) test.strictSame(await endOf(handOver, 'SIGINT'), [0, null]);
});

void t.test('SIGUSR1 ends neither the launcher nor the daemon', async (test) => {
  test.strictSame(await endOf('trap "exit 3" TERM', 'SIGUSR1', 'SIGTERM'), [3, null]);
});
