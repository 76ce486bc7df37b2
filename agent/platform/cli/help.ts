/** The layout of the help. It follows a terminal, and has a fixed width in pipes and generated documents. */
import { Help } from 'commander';
import type { Command, HelpConfiguration } from 'commander';
import { wrapped } from './wrap.ts';

const WIDTH_MAX = 110;
/** Descriptions begin within this share of the width. A longer term gets a line of its own. */
const TERM_SHARE = 0.36;

export const helpWidth = (terminal = WIDTH_MAX): number => Math.min(terminal, WIDTH_MAX);

/** The help omits the subcommands in `unlisted`. Suggestions and completion still have them. */
export function helpLayout(unlisted: readonly string[] = []): HelpConfiguration {
  return {
    boxWrap: (text, width) => wrapped(text, width),
    formatItem(term, termWidth, description, { helpWidth: width = WIDTH_MAX }) {
      const hang = Math.min(termWidth + 4, Math.round(width * TERM_SHARE));
      const text = wrapped(' '.repeat(hang) + description, width);
      return term.length + 4 > hang ? `  ${term}\n${text}` : `  ${term}${text.slice(term.length + 2)}`;
    },
    formatHelp(command, helper) {
      helper.visibleCommands = (parent) =>
        new Help().visibleCommands(parent).filter((each) => !unlisted.includes(each.name()));
      return Help.prototype.formatHelp.call(helper, command, helper);
    },
  };
}

/** Two or more spaces separate an example from its comment. The comments move below if one does not fit. */
export function examplesText(examples: readonly string[], command: Command, isError: boolean): string {
  const output = command.configureOutput();
  const width = (isError ? output.getErrHelpWidth?.() : output.getOutHelpWidth?.()) ?? WIDTH_MAX;
  const fits = examples.every((example) => example.length + 2 <= width);
  const lines = examples.map((example) => `  ${fits ? example : example.replace(/ {2,}/, '\n      ')}\n`);
  return `Examples:\n${lines.join('')}`;
}
