/** The commands, options and findings that the troubleshooting page names exist. */
import tap from 'tap';
import { CHECKS } from '../../../agent/platform/base/findings/checks.ts';
import { SYMPTOMS } from '../../../agent/reference/symptoms.ts';
import { inProcess } from '../platform/cli/overlayd.ts';

const TEXTS = SYMPTOMS.flatMap(({ causes }) => causes.flat());

void tap.test('findings', async (t) => {
  const mentions = TEXTS.flatMap((text) => text.match(/\(findings? [^)]+\)/g) ?? []);
  t.not(mentions.length, 0);
  for (const [, check = ''] of mentions.join().matchAll(/`([^`]+)`/g)) t.ok(check in CHECKS, check);
});

void tap.test('commands get as far as asking the daemon', async (t) => {
  const lines = [
    ...SYMPTOMS.flatMap(({ commands }) => commands.map(([command]) => command)),
    ...TEXTS.flatMap((text) => Array.from(text.matchAll(/`([^`]+)`/g), ([, command = '']) => command)),
  ];
  // The first two work without a daemon, and would examine this machine. The third needs Compose and a
  // project before it asks, so a drill types it.
  const asking = lines.filter((line) => /^overlayd (?!doctor|config check|compose$)/.test(line));
  t.not(asking.length, 0);
  for (const line of new Set(asking))
    t.match(
      await inProcess([...line.split(' ').slice(1), '--socket', '/nowhere/overlayd.sock']),
      { status: 3 },
      line,
    );
});
