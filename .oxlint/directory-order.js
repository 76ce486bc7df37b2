/**
 * A rule for oxlint: a directory imports only from the directories below it. The option lists the
 * subdirectories of each parent, lowest first. "." means the files in the parent itself, except those that
 * are listed by name.
 */
import { dirname, join, relative } from 'node:path';

/** The entry of `listed` that contains `path`; undefined if the path is outside `parent`. */
function directoryIn(parent, listed, path) {
  if (!path.startsWith(`${parent}/`)) return undefined;
  const [first, ...rest] = path.slice(parent.length + 1).split('/');
  return rest.length === 0 && !listed.includes(first) ? '.' : first;
}

/** What is wrong with an import between two files, if anything; paths from the project's root. */
function problemOf(parents, from, to) {
  for (const [parent, directories] of Object.entries(parents)) {
    const [here, there] = [from, to].map((path) => directoryIn(parent, directories, path));
    if (here === undefined || there === undefined || here === there) continue;
    for (const directory of [here, there])
      if (!directories.includes(directory))
        return `${parent}/${directory} has no place in the order of directories`;
    if (directories.indexOf(there) > directories.indexOf(here))
      return `${parent}/${here} is below ${parent}/${there} and may not import from it`;
  }
  return undefined;
}

const order = {
  meta: { schema: [{ type: 'object' }] },
  create(context) {
    const from = relative(context.cwd, context.filename);
    const check = (node) => {
      const target = node.source?.value;
      if (typeof target !== 'string' || !target.startsWith('.')) return;
      const message = problemOf(context.options[0], from, join(dirname(from), target));
      if (message !== undefined) context.report({ node, message });
    };
    return {
      ImportDeclaration: check,
      ExportNamedDeclaration: check,
      ExportAllDeclaration: check,
      ImportExpression: check,
    };
  },
};

export default { meta: { name: 'directories' }, rules: { order } };
