/**
 * Boots Debian's kernel in QEMU, with software emulation and without a network or a disk, and runs a script of eBPF commands there. The guest's only
 * program is init.c, which describes the commands. The test runner unpacks the kernel and QEMU (test/runner/tools.ts).
 */
import {
  copyFileSync,
  existsSync,
  mkdtempSync,
  readFileSync,
  readdirSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { run, runNow } from '../../../agent/demo/process.ts';
import { PROGRAM_ROOT } from '../../../agent/platform/base/program-root.ts';
import { findProgram } from '../../programs.ts';

const TOOLS = fileURLToPath(new URL('.cache/old-kernel', PROGRAM_ROOT));
const INIT_SOURCE = fileURLToPath(new URL('test/soak/old-kernel/init.c', PROGRAM_ROOT));
const MODULES = ['drivers/net/tun.ko', 'net/sched/sch_ingress.ko', 'net/sched/cls_bpf.ko'];
const TIMEOUT_MS = 250_000;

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
    // The console is a file, because QEMU loses output when a pipe is full.
    const consoleFile = join(directory, 'console');
    writeFileSync(consoleFile, '');
    const { stderr } = await run(qemuCommand(packInitramfs(directory, script), consoleFile), TIMEOUT_MS);
    const output = readFileSync(consoleFile, 'utf8');
    const lines = output.split(/\r?\n/).flatMap((line) => (line.startsWith('= ') ? [line.slice(2)] : []));
    return { lines, console: output + stderr };
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}

/** The release of the unpacked kernel, such as "6.1.0-40-cloud-amd64". */
function kernelRelease(): string {
  const image = readdirSync(join(TOOLS, 'unpacked/boot')).find((name) => name.startsWith('vmlinuz-'));
  return image?.slice('vmlinuz-'.length) ?? '';
}

function packInitramfs(directory: string, script: readonly string[]): string {
  runNow(['cc', '-static', '-O1', '-Wall', '-Werror', '-o', join(directory, 'init'), INIT_SOURCE]);
  writeFileSync(join(directory, 'script'), `${script.join('\n')}\n`);
  const modules = join(TOOLS, 'unpacked/lib/modules', kernelRelease(), 'kernel');
  for (const path of MODULES) copyFileSync(join(modules, path), join(directory, basename(path)));
  const names = ['init', 'script', ...MODULES.map((path) => basename(path))];
  runNow(
    ['env', '-C', directory, 'busybox', 'cpio', '-o', '-H', 'newc', '-F', 'initramfs'],
    `${names.join('\n')}\n`,
  );
  return join(directory, 'initramfs');
}

function qemuCommand(initramfs: string, consoleFile: string): string[] {
  const firmware = ['qemu', 'seabios'].flatMap((name) => ['-L', join(TOOLS, 'unpacked/usr/share', name)]);
  return [
    ['env', `QEMU_MODULE_DIR=${join(TOOLS, 'unpacked/usr/lib/x86_64-linux-gnu/qemu')}`],
    [join(TOOLS, 'bin/qemu-system-x86_64'), ...firmware, '-accel', 'tcg', '-m', '256'],
    ['-nodefaults', '-nic', 'none', '-display', 'none', '-serial', `file:${consoleFile}`, '-no-reboot'],
    ['-kernel', join(TOOLS, `unpacked/boot/vmlinuz-${kernelRelease()}`), '-initrd', initramfs],
    // The timer check fails when the host is busy, and kernel messages would cut into the script's output.
    ['-append', 'console=ttyS0 loglevel=1 panic=-1 no_timer_check cryptomgr.notests'],
  ].flat();
}
