/**
 * Collects the texts that a source file can print. Conditional parts and the file's own constants are
 * followed, so one expression may give several texts. Any other substitution becomes a stand-in.
 */
import { parseSync, visitorKeys } from 'oxc-parser';
import type { Node } from 'oxc-parser';

export const STAND_IN = 'ANY';

export interface SourceText {
  readonly line: number;
  readonly text: string;
  /** The text is a fix or a hint, or an item of a list such as the help's examples. */
  readonly role: 'fix' | 'item' | undefined;
  /** The text is part of a finding or of a log line, which belong to no command. */
  readonly isReport: boolean;
}

export interface NamedSetting {
  readonly line: number;
  readonly key: string;
  readonly value: string | undefined;
  readonly isInFunction: boolean;
}

const VARIANTS_MAX = 24;
const SETTING_CALLS = new Set(['setting', 'setAndRestart']);
const TEXT_NODES = new Set(['Literal', 'TemplateLiteral', 'BinaryExpression', 'CallExpression']);
const TRANSPARENT = new Set(['ConditionalExpression', 'LogicalExpression', 'ParenthesizedExpression']);

/** The nodes around a node, the innermost first. */
interface Scope {
  readonly node: Node;
  readonly outer: Scope | undefined;
}

function* outwards(scope: Scope | undefined): Generator<Node> {
  for (let each = scope; each !== undefined; each = each.outer) yield each.node;
}

function product(parts: readonly (readonly string[])[], separator = ''): string[] {
  const count = parts.reduce((sum, part) => sum * part.length, 1);
  // Beyond the limit, each alternative of each part still appears once.
  const length = count <= VARIANTS_MAX ? count : Math.max(...parts.map((part) => part.length));
  return Array.from({ length }, (_, index) => {
    let rest = index;
    const chosen = parts.map((part) => {
      const text = part[rest % part.length];
      if (count <= VARIANTS_MAX) rest = Math.floor(rest / part.length);
      return text;
    });
    return chosen.filter((text) => text !== '').join(separator);
  });
}

function nameOf(node: Node): string {
  if (node.type === 'MemberExpression') return nameOf(node.property);
  return node.type === 'Identifier' || node.type === 'PrivateIdentifier' ? node.name : '';
}

/** The value of the constant that `name` means in this scope. */
function constantOf(name: string, scope: Scope | undefined): Scope | undefined {
  if (scope === undefined) return undefined;
  const { node, outer } = scope;
  if ('params' in node && node.params?.some((each) => nameOf(each) === name)) return undefined;
  if (node.type === 'Program' || node.type === 'BlockStatement') {
    for (const statement of node.body) {
      const declaration = statement.type === 'ExportNamedDeclaration' ? statement.declaration : statement;
      if (declaration?.type !== 'VariableDeclaration' || declaration.kind !== 'const') continue;
      const init = declaration.declarations.find(({ id }) => nameOf(id) === name)?.init;
      if (init) return { node: init, outer: scope };
    }
  }
  return constantOf(name, outer);
}

class Evaluator {
  /** The nodes whose text is part of a longer one. */
  readonly parts = new Set<Node>();

  texts(node: Node, scope: Scope | undefined): string[] {
    const part = (inner: Node, where = scope): string[] => {
      this.parts.add(inner);
      return this.texts(inner, where);
    };
    if (node.type === 'Literal') return typeof node.value === 'string' ? [node.value] : [STAND_IN];
    if (node.type === 'ParenthesizedExpression') return part(node.expression);
    if (node.type === 'ConditionalExpression') return [...part(node.consequent), ...part(node.alternate)];
    if (node.type === 'LogicalExpression')
      return [...(node.operator === '&&' ? [''] : part(node.left)), ...part(node.right)];
    if (node.type === 'BinaryExpression' && node.operator === '+')
      return product([part(node.left), part(node.right)]);
    if (node.type === 'TemplateLiteral')
      return product(
        node.quasis.flatMap(({ value }, i) => {
          const expression = node.expressions[i];
          return [[value.cooked ?? value.raw], ...(expression ? [part(expression)] : [])];
        }),
      );
    if (node.type === 'Identifier') {
      const constant = constantOf(node.name, scope);
      return constant === undefined ? [STAND_IN] : part(constant.node, constant.outer);
    }
    if (node.type === 'CallExpression') {
      const [argument] = node.arguments;
      const { callee } = node;
      if (nameOf(callee) === 'quoted' && argument) return part(argument);
      const isSpace = argument?.type === 'Literal' && argument.value === ' ';
      if (isSpace && nameOf(callee) === 'join' && callee.type === 'MemberExpression')
        return this.#words(callee.object, scope);
    }
    return [STAND_IN];
  }

  /** The texts of an array that is joined with spaces. */
  #words(node: Node, scope: Scope | undefined): string[] {
    if (node.type === 'ParenthesizedExpression') return this.#words(node.expression, scope);
    if (node.type === 'ConditionalExpression')
      return [...this.#words(node.consequent, scope), ...this.#words(node.alternate, scope)];
    if (node.type !== 'ArrayExpression') return [STAND_IN];
    const items = node.elements.flatMap((item) => {
      if (item === null) return [];
      this.parts.add(item);
      return [item.type === 'SpreadElement' ? this.#words(item.argument, scope) : this.texts(item, scope)];
    });
    return product(items, ' ');
  }
}

function roleOf(scope: Scope | undefined): SourceText['role'] {
  for (const node of outwards(scope)) {
    if (node.type === 'ArrayExpression') return 'item';
    const name = node.type === 'Property' ? node.key : node.type === 'VariableDeclarator' ? node.id : node;
    if (!TRANSPARENT.has(node.type)) return /^(cure|fix|hint)$/.test(nameOf(name)) ? 'fix' : undefined;
  }
  return undefined;
}

function isReport(node: Node): boolean {
  if (node.type === 'Property') return nameOf(node.key) === 'cure';
  if (node.type === 'ObjectExpression')
    return node.properties.some((each) => each.type === 'Property' && nameOf(each.key) === 'severity');
  if (node.type !== 'CallExpression') return false;
  const { callee } = node;
  return callee.type === 'MemberExpression'
    ? nameOf(callee.object) === 'log'
    : /finding$/i.test(nameOf(callee));
}

export function readSource(file: string, source: string): { texts: SourceText[]; settings: NamedSetting[] } {
  const evaluator = new Evaluator();
  const found: (Scope & { readonly texts: string[] })[] = [];
  const settings: NamedSetting[] = [];
  const lineOf = ({ start }: Node): number => source.slice(0, start).split('\n').length;
  const visit = (node: Node, outer: Scope | undefined): void => {
    if (node.type === 'ImportDeclaration' || node.type === 'TSLiteralType') return;
    if (TEXT_NODES.has(node.type)) {
      const texts = evaluator.texts(node, outer).filter((text) => /[ -]|OVERLAYD_/.test(text));
      if (texts.length > 0) found.push({ node, outer, texts });
    }
    if (node.type === 'CallExpression' && SETTING_CALLS.has(nameOf(node.callee))) {
      const [keys = [], values = [undefined]] = node.arguments.map((each) => evaluator.texts(each, outer));
      const isInFunction = [...outwards(outer)].some((each) => 'params' in each);
      for (const key of keys)
        for (const value of values) settings.push({ line: lineOf(node), key, value, isInFunction });
    }
    const scope = { node, outer };
    for (const key of visitorKeys[node.type] ?? []) {
      const child = (node as unknown as Record<string, Node | (Node | null)[] | null | undefined>)[key];
      for (const each of Array.isArray(child) ? child : [child]) if (each) visit(each, scope);
    }
  };
  const { program, errors } = parseSync(file, source);
  if (errors[0] !== undefined) throw new Error(`${file}: ${errors[0].message}`);
  visit(program, undefined);
  const texts = found
    .filter(({ node }) => !evaluator.parts.has(node))
    .flatMap(({ node, outer, texts: variants }) => {
      const facts = {
        line: lineOf(node),
        role: roleOf(outer),
        isReport: [...outwards(outer)].some(isReport),
      };
      return [...new Set(variants)].map((text) => ({ ...facts, text }));
    });
  return { texts, settings };
}
