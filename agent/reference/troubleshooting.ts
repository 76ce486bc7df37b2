/** docs/troubleshooting.md: the doctor's checks, and the drop reasons with the comments of their constants. */
import { CHECKS } from '../base/checks.ts';
import { code, table } from './markdown.ts';

/** `source`: the text of core-wasm/memory/reason.ts. */
export function troubleshootingPage(source: string): string {
  return [
    '# Troubleshooting',
    'Start with `overlayd doctor`: it prints what is wrong and how to fix it, with the hosts, ports and files concerned.',
    'If one container does not reach another, `overlayd explain web db --port 5432` sends the first packet of that connection through copies of the packet cores of both hosts, and says what each does with it and why. `overlayd capture` shows the frames that really pass through a host, with the reason of each drop; `-w FILE` writes them for Wireshark.',
    '## Findings of the doctor',
    table(
      ['Check', 'What is wrong', 'What to do'],
      Object.entries(CHECKS).map(([check, texts]) => [code(check), ...texts]),
    ),
    '## Dropped frames',
    '`overlayd status` counts dropped frames by reason, as does the [metric](metrics.md) `overlayd_drops_total`. Single drops are normal. A reason whose count grows with your traffic explains what is missing.',
    table(
      ['Reason', 'Cause'],
      dropReasons(source).map(([reason, cause]) => [code(reason), cause]),
    ),
  ].join('\n\n');
}

/** agent/base/drop-reasons.ts: the program has no sources to read them from. */
export function dropReasonsModule(source: string): string {
  const rows = dropReasons(source).map(
    ([reason, cause]) => `  ${JSON.stringify(reason)}: ${JSON.stringify(cause)},`,
  );
  return `/** Made from the comments in core-wasm/memory/reason.ts by "npm run docs". */\nexport const DROP_REASONS: Readonly<Record<string, string>> = {\n${rows.join('\n')}\n};\n`;
}

/** Name and cause. Throws for a reason without a comment. */
function dropReasons(source: string): [string, string][] {
  const constants = source.matchAll(/(?:\/\*\*((?:(?!\*\/)[^])+)\*\/\n)?export const REASON_(\w+): u32/g);
  return [...constants].flatMap(([, text, name = '']) => {
    if (name === 'NONE') return [];
    if (text === undefined) throw new Error(`core-wasm/memory/reason.ts: REASON_${name} needs a comment`);
    const line = text.replaceAll(/\n \*/g, '').trim();
    return [[name.toLowerCase().replaceAll('_', '-'), line]];
  });
}
