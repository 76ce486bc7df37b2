/**
 * Takes each value of each network option through the command line and simulated daemons. The cases come from
 * the table of options, so a new row is tested without a change of this file.
 */
import t from 'tap';
import type { Test } from 'tap';
import { readOptions } from '../../agent/overlay/networks/given-options.ts';
import {
  NETWORK_OPTIONS,
  OPTION_KEYS,
  defaultText,
  optionText,
} from '../../agent/overlay/networks/options.ts';
import { commandsIn } from '../../agent/platform/base/printed-commands.ts';
import { networkOptionsPage } from '../../agent/reference/network-options.ts';
import { Operator } from './operator.ts';
import { shellOn } from './shell.ts';

/** A real value for each form of free text. */
const EXAMPLES: Record<string, string> = { 'DESTINATION@HOST': 'internet@b' };

async function start(test: Test) {
  const user = new Operator(test);
  const a = await user.add('a');
  const b = await user.add('b', a);
  const onA = await shellOn(test, user, a);
  const onB = await shellOn(test, user, b);

  /** The column OPTIONS of the network "red" on the host that has run no command. */
  const listed = async () => {
    await user.wait(3);
    const lines = (await onB('ls -o wide')).stdout.split('\n');
    return lines.find((line) => line.startsWith('red '))?.slice(lines[0]!.indexOf('OPTIONS'));
  };
  return { user, b, onA, onB, listed };
}

/** What the manual promises for this value. */
function manualOf(text: string) {
  const row = networkOptionsPage()
    .split('\n')
    .find((line) => line.startsWith(`| [\`${text}\`]`))!;
  const [, , changes, inherited] = row.split(' | ');
  return { canChange: changes!.startsWith('yes'), isInherited: inherited!.startsWith('yes') };
}

for (const key of OPTION_KEYS) {
  const { name, label, values, isDriverOnly, confirmation, storesDefault } = NETWORK_OPTIONS[key];

  for (const { value: form } of values) {
    const value = EXAMPLES[`${form}`] ?? form;
    const text = optionText(key, value);

    void t.test(`${text} is parsed, shown, inherited and updated as the manual says`, async (test) => {
      const { user, b, onA, onB, listed } = await start(test);
      const { canChange, isInherited } = manualOf(optionText(key, form));

      test.strictSame(readOptions({ [name]: `${value}` }), { [key]: value }, 'the drivers read it');
      test.throws(() => readOptions({ [name]: '?' }), /"\?"/);
      test.match(await onA(`create red --opt ${name}=?`), { status: 2, stderr: name });

      await onA(isDriverOnly ? `create red --label ${label}=${value}` : `create red --opt ${text}`);
      test.equal(await listed(), text);
      test.match((await onB('inspect red')).stdout, new RegExp(`^${name.replaceAll('-', ' ')} +\\w`, 'm'));

      await onA('rm red');
      await onA('create red');
      test.equal(await listed(), isInherited ? text : '-', 'the next network has it only if it is inherited');

      const undone = await onA(`update red --opt ${name}=${defaultText(key)}`);
      test.equal(undone.status, canChange ? 0 : 2);
      if (!canChange) return;
      if (storesDefault) {
        test.equal(await listed(), `${name}=${defaultText(key)}`, 'the default is stored as a choice');
        await onA(`update red --opt ${name}=default`);
      }
      test.equal(await listed(), '-');

      await user.run(b);
      await user.wait(3);
      const update = async () => JSON.parse((await onA(`update red --opt ${text} -o json`)).stdout);
      user.cut(b);
      test.strictSame(
        (await update()).unconfirmed,
        confirmation && ['b'],
        'the cut-off host confirms nothing',
      );

      user.cut();
      await user.wait(40);
      test.equal(await listed(), text);
      test.strictSame((await update()).unconfirmed, confirmation && []);
    });
  }
}

void t.test('the listing also shows the settings that are flags', async (test) => {
  const { onA, listed } = await start(test);
  await onA('create red --internal --allow-out host:80');
  test.equal(await listed(), 'internal policy=labels allow-out=*,host:80');
});

void t.test('the lines of inspect keep their order', async (test) => {
  const { onA } = await start(test);
  const options = '--opt discovery --opt egress-via=internet@b+internet@a --opt guard=strict';
  await onA(`create red --routed --mesh --allow-out host:80 ${options}`);

  const lines = (await onA('inspect red')).stdout.split('\n');
  const first = lines.findIndex((line) => line.startsWith('egress'));
  test.strictSame(lines.slice(first, first + 9), [
    'egress       -',
    'egress via   a to internet (standby: b)',
    'encrypted    yes',
    'routed       yes',
    'mesh         yes',
    'discovery    yes',
    'policy       labels',
    'guard        strict',
    'allow out    *, host:80',
  ]);
});

void t.test('create compares each default that the user has named', async (test) => {
  const { onA } = await start(test);

  for (const key of OPTION_KEYS) {
    const { name, label, values, isDriverOnly, letter, storesDefault, default: unset } = NETWORK_OPTIONS[key];
    // The default of such an option has no name in a request.
    if (unset === undefined) continue;
    const value = EXAMPLES[`${values[0]!.value}`] ?? values[0]!.value;
    const requests = [`--label ${label}=${unset}`, ...(isDriverOnly ? [] : [`--opt ${name}=${unset}`])];

    for (const request of requests) {
      test.match(await onA(`create plain-${name} ${request}`), { status: 0 }, `${request} fits the default`);
      test.strictSame(
        JSON.parse((await onA(`inspect plain-${name} -o json`)).stdout).labels,
        storesDefault ? { [label]: `${unset}` } : {},
      );
    }

    await onA(`create ${name} --label ${label}=${value}`);
    const refusal = { status: 1, stderr: `its option ${name} is ${value}, not ${unset}` };
    for (const request of requests) test.match(await onA(`create ${name} ${request}`), refusal);
    test.match(await onA(`create ${name}`), { status: 0 }, 'an option that is not named is not compared');

    const [fix] = commandsIn((await onA(`create ${name} ${requests[0]}`)).stderr);
    test.equal(fix !== undefined, letter !== undefined, 'an option that can change has a fix');
    if (fix === undefined) continue;
    await onA(fix.command.replace('overlayd networks ', ''));
    test.match(await onA(`create ${name} ${requests[0]}`), { status: 0 }, `"${fix.command}" helps`);
  }
});

void t.test('the last value of an option wins, and so does an option over its alias', async (test) => {
  const { onA, listed } = await start(test);
  await onA('create red --opt discovery --opt discovery=false --opt routed=false --label drouter=true');
  test.equal(await listed(), '-');

  await onA('create blue --label drouter=true');
  test.match(await onA('create blue --opt routed=false'), { status: 1 });
  test.match(await onA('create blue --opt routed'), { status: 0 });
});
