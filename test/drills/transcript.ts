/** Types the commands of a transcript, and compares their output with the recorded one. */
import type { Test } from 'tap';
import { until } from '../../agent/clients/demo/process.ts';
import { OverlaydError } from '../../agent/platform/base/errors.ts';
import type { Terminal } from './terminal.ts';

const WAIT_MS = 45_000;
const COLUMNS = 100;
const PROMPT = /^(?=h\d# )/m;
const TIME = /\d{4}-\d\d-\d\dT[\d:]+Z/g;
/** These notes of the doctor depend on the machine, so transcripts omit them. */
const MACHINE_NOTES = /^\[info\] +(?:fast-path|kernel): .*\n(?: +.*\n)*/gm;

const comparable = (output: string): string => output.replaceAll(TIME, 'TIME').trim();

/** Runs the command in a terminal, because only there does it wrap its lines. */
async function outputOf(at: Terminal, command: string): Promise<string> {
  const { stdout } = await at.attempt(
    `NO_COLOR=1 script -qc 'stty cols ${COLUMNS}; ${command}' /dev/null </dev/null`,
  );
  return stdout.replaceAll('\r', '').replaceAll(MACHINE_NOTES, '');
}

/** Waits until each command prints what the transcript shows. Returns the output with unwrapped lines. */
export async function expectTranscript(t: Test, text: string, hosts: readonly Terminal[]): Promise<string> {
  for (const step of text.split(PROMPT)) {
    const [, name, command = '', shown = ''] = /^(\w+)# (.*)\n([^]*)$/.exec(step) ?? [];
    const at = hosts.find(({ host }) => host.name === name)!;
    let output = '';
    await until(`"${command}" prints what the transcript shows`, WAIT_MS, async () => {
      output = await outputOf(at, command);
      return comparable(output) === comparable(shown);
    }).catch((error: unknown) => {
      // After a timeout, the comparison below fails and shows the difference.
      if (!(error instanceof OverlaydError && error.code === 'OVL_TIMEOUT')) throw error;
    });
    t.equal(comparable(output), comparable(shown), `${name}# ${command}`);
  }
  return text.replaceAll(/\s+/g, ' ');
}
