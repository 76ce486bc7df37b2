/**
 * Boots Debian's kernel in QEMU, with software emulation and without a network or a disk, and runs a script of eBPF commands there. The guest's only
 * program is init.c, which describes the commands. The test runner unpacks the kernel and QEMU (test/runner/tools.ts).
 */
import { existsSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { run, runNow } from '../../../agent/demo/process.ts';
import { PROGRAM_ROOT } from '../../../agent/platform/base/program-root.ts';
import { findProgram } from '../../programs.ts';

const TOOLS = fileURLToPath(new URL('.cache/old-kernel', PROGRAM_ROOT));
const INIT_SOURCE = fileURLToPath(new URL('test/soak/old-kernel/init.c', PROGRAM_ROOT));
const TIMEOUT_MS = 900_000;

/** The reason why no guest can be booted, or undefined. */
export function guestProblem(): string | undefined {
  if (process.arch !== 'x64') return 'the guest needs an x86-64 compiler and kernel';
  if (!existsSync(TOOLS)) return 'the kernel and QEMU are not unpacked; "npm run test:soak" does that';
  const missing = ['cc', 'busybox'].find((name) => findProgram(name) === undefined);
  return missing === undefined ? undefined : `${missing} is not installed`;
}

/** Returns the lines that the guest printed after "= ", and the whole console for a failure's report. */
export async function runInGuest(script: readonly string[]): Promise<{ lines: string[]; console: string }> {
  const directory = mkdtempSync(join(tmpdir(), 'guest-'));
  try {
    const { stdout, stderr } = await run(qemuCommand(packInitramfs(directory, script)), TIMEOUT_MS);
    const lines = stdout.split(/\r?\n/).flatMap((line) => (line.startsWith('= ') ? [line.slice(2)] : []));
    return { lines, console: stdout + stderr };
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}

function packInitramfs(directory: string, script: readonly string[]): string {
  runNow(['cc', '-static', '-O1', '-Wall', '-Werror', '-o', join(directory, 'init'), INIT_SOURCE]);
  writeFileSync(join(directory, 'script'), `${script.join('\n')}\n`);
  runNow(
    ['env', '-C', directory, 'busybox', 'cpio', '-o', '-H', 'newc', '-F', 'initramfs'],
    'init\nscript\n',
  );
  return join(directory, 'initramfs');
}

function qemuCommand(initramfs: string): string[] {
  const boot = join(TOOLS, 'unpacked/boot');
  const kernel = readdirSync(boot).find((name) => name.startsWith('vmlinuz-')) ?? 'vmlinuz';
  const firmware = ['qemu', 'seabios'].flatMap((name) => ['-L', join(TOOLS, 'unpacked/usr/share', name)]);
  return [
    ['env', `QEMU_MODULE_DIR=${join(TOOLS, 'unpacked/usr/lib/x86_64-linux-gnu/qemu')}`],
    [join(TOOLS, 'bin/qemu-system-x86_64'), ...firmware, '-accel', 'tcg', '-m', '256'],
    ['-nodefaults', '-nic', 'none', '-display', 'none', '-serial', 'stdio', '-no-reboot'],
    ['-kernel', join(boot, kernel), '-initrd', initramfs],
    // The timer check fails when the host is busy, and kernel messages would cut into the script's output.
    ['-append', 'console=ttyS0 loglevel=1 panic=-1 no_timer_check cryptomgr.notests'],
  ].flat();
}
