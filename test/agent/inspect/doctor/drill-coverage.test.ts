/** Each check of the doctor has a drill (test/drills/drill.ts), or a reason why it has none. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import tap from 'tap';
import { CHECKS } from '../../../../agent/platform/base/findings/checks.ts';
import type { Check } from '../../../../agent/platform/base/findings/checks.ts';
import { PROGRAM_ROOT } from '../../../../agent/platform/base/program-root.ts';
import { testFiles } from '../../../runner/suites.ts';

const ROOT = fileURLToPath(PROGRAM_ROOT);

const WITHOUT_DRILL: Partial<Record<Check, string>> = {
  'ambiguous-name': 'Its fix is another name in the settings of an application, in words.',
  clock: 'Its fix is a time service, and all hosts of a test bed share one clock.',
  clone: 'Its fixes are steps in words. A drill of `membership` covers a copied state directory.',
  'docker-t3': 'Its fixes are settings on all hosts, in words.',
  'docker-t7': 'Its fixes are another network or MTU, in words.',
  examined: 'It is a note about what the doctor has read.',
  'fast-path': 'Its findings are notes: traffic still passes, so no task fails.',
  'foreign-filter': 'Its fix is a setting of the other program.',
  'gossip-port': 'Its fix is a rule in a firewall outside the host.',
  'interface-repair': 'Its commands only show the change of the other program.',
  kernel: 'Its findings are about speed, so no task fails.',
  'kubernetes-policy': 'Its fixes are edits of Kubernetes objects, and its command only lists pods.',
  limits: 'Its fixes are settings or fewer objects. A drill of `published-ports` types `services publish`.',
  'path-mtu': 'It is a note: traffic still passes.',
  podman: "Its command starts Podman's socket unit, and the tests' Podman runs without systemd.",
  rights: 'Its fix is to start the daemon as root or with a capability, which is no single command.',
  'run-dir': 'No task fails before a restart. test/netns/run/full-run-directory.test.ts follows its fixes.',
  services: 'Its commands only show why the backends fail.',
  tap: 'Its fix is to restart the containers, in words.',
  'tap-mtu': 'Its fixes are a restart or a setting, in words.',
  tun: 'Its command loads a kernel module, which a test bed shares with the machine.',
  unchecked: 'Its fix is to run the doctor on another host, which repairs nothing.',
  version: 'Its fix is an upgrade, in words. test/released/refusal.test.ts performs it.',
};

/** The checks that the calls of `runDrill` name. */
function drilledChecks(): Set<string> {
  const sources = testFiles(ROOT).map((file) => readFileSync(join(ROOT, file), 'utf8'));
  const calls = sources.flatMap((source) => source.split(/\brunDrill\(/).slice(1));
  return new Set(calls.flatMap((call) => /\bcheck: '([\w-]+)'/.exec(call)?.[1] ?? []));
}

void tap.test('each check has a drill or a reason, and none has both', async (t) => {
  const drilled = drilledChecks();
  const [excused, unexcused] = [true, false].map((is) =>
    CHECKS.filter((check) => check in WITHOUT_DRILL === is),
  );
  t.strictSame(
    unexcused!.filter((check) => !drilled.has(check)),
    [],
    'no check lacks both',
  );
  t.strictSame(
    excused!.filter((check) => drilled.has(check)),
    [],
    'no reason is outdated',
  );
});
