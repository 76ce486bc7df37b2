/** Every command in a message or a page is one that the reader can type. */
import { readFileSync, readdirSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { join, relative } from 'node:path';
import tap from 'tap';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';
import { Audit } from '../printed/audit.ts';

const ROOT = fileURLToPath(PROGRAM_ROOT);
/** Parsing takes most of the time, so a file must have a string that may matter. */
const MAY_PRINT =
  /^(?!\s*(?:\/?\*|\/\/|import )).*(?:--[a-z]|overlayd |OVERLAYD_|setting\(|setAndRestart\(|cure|hint|fix\b|["'`](?:docker|systemctl|ip) )/m;
/** These are sources of generated pages, which are checked as pages. */
const MARKDOWN_SOURCES = /^agent\/(reference\/|platform\/base\/(checks|drop-reasons)\.ts)/;
/** This page is the help, which is checked in its source. */
const HELP_PAGE = 'docs/reference/cli.md';

function filesIn(directory: string, recursive = true): string[] {
  return readdirSync(join(ROOT, directory), { recursive, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map(({ parentPath, name }) => relative(ROOT, join(parentPath, name)));
}

const audit = new Audit();
const read = (file: string): string => readFileSync(join(ROOT, file), 'utf8');
for (const file of [...filesIn('agent'), ...filesIn('proto')]) {
  if (file.endsWith('.html')) audit.script(file, read(file));
  if (!/\.[jt]s$/.test(file) || MARKDOWN_SOURCES.test(file)) continue;
  const source = read(file);
  if (MAY_PRINT.test(source)) audit.source(file, source);
}
for (const file of [...filesIn('packaging'), ...filesIn('examples')]) audit.script(file, read(file));
for (const file of [...filesIn('.', false), ...filesIn('docs')])
  if (file.endsWith('.md') && file !== HELP_PAGE) audit.page(file, read(file));

void tap.test(
  'all printed commands parse, and messages name only flags that their readers have',
  async (t) => {
    const faults = audit.faults();
    for (const fault of faults) t.comment(fault);
    t.equal(faults.length, 0, 'the faults are listed above');
    t.ok(audit.counts.commands > 1000, `${audit.counts.commands} commands of overlayd were found`);
  },
);
