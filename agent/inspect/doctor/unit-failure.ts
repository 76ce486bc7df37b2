/** Reports systemd's reason if overlayd.service fails before the daemon runs, and so before it can log. */
import { existsSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { CAUSE } from '../../platform/base/findings/causes.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { output } from './command.ts';

const SYSTEMD = '/run/systemd/system';
const PROPERTIES =
  'LoadState,LoadError,SubState,Result,ExecMainCode,ExecMainStatus,ExecStartPre,InvocationID,DropInPaths';
/** systemd.exec(5): from this exit status on, systemd has failed to set the process up. */
const FIRST_STATUS_OF_SYSTEMD = 200;
/** The value of ExecMainCode for a process that has exited by itself (CLD_EXITED). */
const EXITED = '1';
const SAMPLES = 5;
const SAMPLE_PAUSE_MS = 150;
/** systemd logs this if it cannot run one of the unit's programs. */
const NOT_RUN = /^Failed (at step|to (run|spawn) 'start)/;
const NEXT_STEP = {
  restart: '"systemctl restart overlayd"',
  enrol: 'repeat "overlayd init" or "overlayd join"',
} as const;

/** A host without a cluster is not told to start the service, which would run alone. */
export async function checkUnitFailure(next: keyof typeof NEXT_STEP): Promise<Finding[]> {
  if (!existsSync(SYSTEMD)) return [];
  const shown = await showBetweenAttempts();
  const reason = await reasonOf(shown);
  if (reason === undefined) return [];

  const dropIns = valueOf(shown, 'DropInPaths')
    .split(' ')
    .filter((path) => path.includes('/overlayd.service.d/'));
  const place = dropIns.length === 0 ? '' : `, which may be in ${dropIns.join(' or ')}`;
  return [
    {
      check: 'unit',
      severity: 'error',
      id: CAUSE.cannotStart,
      what: `systemd could not start overlayd: ${reason}`,
      cure:
        `Correct the cause${place}. Then run "systemctl daemon-reload", and ${NEXT_STEP[next]}. ` +
        'The whole log is in "journalctl --no-pager -b -u overlayd".',
    },
  ];
}

/** systemd tries again every second, and shows no result during an attempt. */
async function showBetweenAttempts(): Promise<string> {
  for (let sample = 1; ; sample++) {
    const shown = await output('systemctl', ['show', `--property=${PROPERTIES}`, 'overlayd.service']);
    if (sample === SAMPLES || !valueOf(shown, 'SubState').startsWith('start')) return shown;
    await sleep(SAMPLE_PAUSE_MS);
  }
}

/** `shown` is the output of `systemctl show`. Undefined if the last start has reached the daemon. */
function failureIn(shown: string): string | undefined {
  if (['bad-setting', 'error'].includes(valueOf(shown, 'LoadState')))
    return /"(.*?)\.?"$/.exec(valueOf(shown, 'LoadError'))?.[1] ?? 'its unit is invalid';

  const result = valueOf(shown, 'Result');
  if (result === 'resources') return 'a file or another resource of its unit is unavailable';
  if (result !== 'exit-code') return undefined;

  const step = /^ExecStartPre=\{ path=(\S+) .* ignore_errors=no .* code=exited ; status=([1-9]\d*)/m.exec(
    shown,
  );
  const mainStatus = valueOf(shown, 'ExecMainCode') === EXITED ? valueOf(shown, 'ExecMainStatus') : 0;
  const status = Number(step?.[2] ?? mainStatus);
  if (status >= FIRST_STATUS_OF_SYSTEMD) return `setting up its process has failed with the status ${status}`;
  return step === null ? undefined : `ExecStartPre=${step[1]} has exited with the status ${status}`;
}

/** Returns systemd's own words if this user may read the journal. */
async function reasonOf(shown: string): Promise<string | undefined> {
  const summary = failureIn(shown);
  // systemd forgets a stopped unit that is not enabled, as after a failed "overlayd init".
  const isForgotten = valueOf(shown, 'LoadState') === 'loaded' && valueOf(shown, 'SubState') === 'dead';
  if (summary === undefined && !isForgotten) return undefined;
  if (valueOf(shown, 'LoadState') !== 'loaded') return summary;

  const logged = await loggedFailures(valueOf(shown, 'InvocationID'));
  if (summary === undefined && !logged.some((line) => NOT_RUN.test(line))) return undefined;
  return logged.length === 0 ? summary : logged.join('; ');
}

/** The failures that systemd has logged for one start, or for the last start if `invocation` is empty. */
async function loggedFailures(invocation: string): Promise<string[]> {
  const journal = (...args: string[]): Promise<string> =>
    output('journalctl', ['--quiet', '--boot', ...args]);
  await output('journalctl', ['--sync']);
  const lastEntry =
    invocation === '' ? await journal('--lines=1', '--output=json', 'UNIT=overlayd.service') : '';
  const id = /"INVOCATION_ID" ?: ?"(\w+)"/.exec(lastEntry)?.[1] ?? invocation;
  if (id === '') return [];

  const lines = (await journal('--output=cat', `INVOCATION_ID=${id}`)).split('\n');
  const messages = lines.map((line) => line.replace(/^overlayd\.service: /, ''));
  const failures = messages.filter((line) => /^Failed (to|at step) (?!start )/.test(line));
  // The programs of ExecStopPost then fail for the same reason.
  const end = failures.findIndex((line) => NOT_RUN.test(line));
  return end < 0 ? failures : failures.slice(0, end + 1);
}

function valueOf(shown: string, property: string): string {
  return new RegExp(`^${property}=(.*)$`, 'm').exec(shown)?.[1] ?? '';
}
