import * as fc from 'fast-check';
import tap from 'tap';
import { editsBetween } from '../../../../agent/overlay/gateway/firewall.ts';
import type { Chain } from '../../../../agent/overlay/gateway/chains.ts';
import { testSeed } from '../../../seed.ts';

function chains(rules: readonly string[]): Chain[] {
  return [{ table: 'nat', name: 'OVERLAYD-PORTS', hook: 'PREROUTING', rules }];
}

/** Does to a chain what iptables-restore does. */
function applied(before: readonly string[], edits: readonly string[]): string[] {
  const rules = [...before];
  for (const [verb, , first = '', second = ''] of edits
    .join('')
    .split('\n')
    .map((line) => line.split(' '))) {
    if (verb === '-D') rules.splice(rules.indexOf(first), 1);
    if (verb === '-A') rules.push(first);
    if (verb === '-I') rules.splice(Number(first) - 1, 0, second);
  }
  return rules;
}

void tap.test('one rule among many is one line', async (t) => {
  const rules = Array.from({ length: 500 }, (_, i) => `r${i}`);
  const editsTo = (after: readonly string[]): unknown => editsBetween(chains(rules), chains(after));
  t.strictSame(editsTo([...rules]), []);
  t.strictSame(editsTo([...rules, 'new']), ['*nat\n-A OVERLAYD-PORTS new\nCOMMIT\n']);
  t.strictSame(editsTo(rules.toSpliced(2, 0, 'new')), ['*nat\n-I OVERLAYD-PORTS 3 new\nCOMMIT\n']);
  t.strictSame(editsTo(rules.toSpliced(7, 1)), ['*nat\n-D OVERLAYD-PORTS r7\nCOMMIT\n']);
  t.equal(editsTo(rules.slice(100)), undefined, 'a chain that loses many rules is written whole');
  t.equal(editsBetween([], chains(rules)), undefined, 'and so is a new chain');
});

void tap.test('edits lead to the desired rules, also with repeated and reordered ones', async (t) => {
  const rules = fc.array(fc.constantFrom(...'abcdefgh'.split('')), { maxLength: 6 });
  let edited = 0;
  const property = fc.property(rules, rules, (before, after) => {
    const edits = editsBetween(chains(before), chains(after));
    edited += Number(edits !== undefined);
    return edits === undefined || applied(before, edits).join() === after.join();
  });
  await fc.assert(property, { seed: testSeed(), numRuns: 2_000 });
  t.ok(edited > 500);
});
