/** The drop reasons with the comments of their constants, as a page of the manual and as a module. */
import { code, table } from './markdown.ts';

/** `source`: the text of core-wasm/memory/reason.ts. */
export function dropReasonsPage(source: string): string {
  return [
    '# Dropped frames',
    '`overlayd status` counts dropped frames by reason, as does the [metric](metrics.md) `overlayd_drops_total`. Single drops are normal. If traffic is lost, look for a reason whose count grows while you repeat the attempt.',
    table(
      ['Reason', 'Cause'],
      dropReasons(source).map(([reason, cause]) => [code(reason), cause]),
    ),
  ].join('\n\n');
}

/**
 * Generates agent/platform/base/findings/drop-reasons.ts, because the installed program cannot read the
 * comments in the sources.
 */
export function dropReasonsModule(source: string): string {
  const rows = dropReasons(source).map(
    ([reason, cause]) => `  ${JSON.stringify(reason)}: ${JSON.stringify(cause)},`,
  );
  return `/** Generated from the comments in core-wasm/memory/reason.ts by "npm run docs". */\nexport const DROP_REASONS = {\n${rows.join('\n')}\n};\n`;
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
