/** The commands in a section of a document, so that a test runs what users are told to run. */
import { readFileSync } from 'node:fs';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';

/** The lines with a prompt such as `home#`, each with the output that the text shows below it. */
export function commandsIn(text: string): (readonly [host: string, line: string, shown: string])[] {
  return Array.from(
    text.matchAll(/^(\w+)[#$] (.*)\n([^]*?)^(?=\w+[#$] |```)/gm),
    ([, host = '', line = '', shown = '']) => [host, line, shown],
  );
}

export class DocumentedCommands {
  /** The commands that `take` has not returned yet, in the order of the document. */
  readonly remaining: string[];
  readonly #blocks: readonly { readonly language: string; readonly text: string }[];

  constructor(document: string, heading: string) {
    const sections = readFileSync(new URL(document, PROGRAM_ROOT), 'utf8').split(/^## /m);
    const section = sections.find((each) => each.startsWith(`${heading}\n`));
    if (section === undefined) throw new Error(`${document} has no section "${heading}"`);
    this.#blocks = [...section.matchAll(/^```(\w*)\n(.*?)^```/gms)].map(([, language = '', text = '']) => ({
      language,
      text,
    }));
    this.remaining = this.code('').trim().split('\n');
  }

  /** The text of all code blocks in this language. */
  code(language: string): string {
    return this.blocks(language).join('');
  }

  /** The code blocks in this language, one by one. */
  blocks(language: string): string[] {
    return this.#blocks.flatMap((block) => (block.language === language ? block.text : []));
  }

  /** The lines with a prompt such as `home#`, each with the name of its host. */
  prompted(): (readonly [host: string, line: string])[] {
    return Array.from(this.code('').matchAll(/^(\w+)[#$] (.*)/gm), ([, host = '', line = '']) => [
      host,
      line,
    ]);
  }

  /** Returns the first remaining command that contains `part`. */
  take(part: string): string {
    const index = this.remaining.findIndex((line) => line.includes(part));
    if (index < 0) throw new Error(`no documented command contains "${part}"`);
    return this.remaining.splice(index, 1).join('');
  }
}
