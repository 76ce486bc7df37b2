/**
 * Runs the commands of a line such as `grant a p blue & +20 demote b p red` at the same time. `+20` delays a
 * command by 20 ms.
 *
 * Most promises about such commands follow from `Setting` in knowledge.ts. This file checks the list of a
 * worker, because one command can build on the result of another there.
 */
import type { RoleChange } from '../../agent/cluster/enrolment/schemas.ts';
import { commandsOf } from './conditions.ts';
import { Broken } from './promises.ts';
import { extendedList, listOf } from './roles.ts';
import { Refusal } from './world.ts';
import type { World } from './world.ts';

interface ListCommand {
  readonly verb: string;
  readonly author: string;
  readonly worker: string;
  readonly list: string;
}

/** Resolves to the results of the commands, or to the first refusal. */
export async function runOverlapping(
  world: World,
  line: string,
  take: (step: string) => Promise<unknown>,
): Promise<unknown> {
  const commands = commandsOf(line).toSorted((a, b) => a.delayMs - b.delayMs);
  const checkList = expectList(
    world,
    commands.map(({ step }) => listCommandOf(step)),
  );

  const tasks = commands.map(({ step, delayMs }) => async () => {
    if (delayMs > 0) await world.wait(delayMs);
    return take(step);
  });
  const results = await world.together(tasks);

  const refusal = results.find((result) => result instanceof Refusal);
  if (refusal !== undefined) return refusal;

  checkList?.(results as RoleChange[]);
  return results;
}

function listCommandOf(step: string): ListCommand {
  const [verb = '', author = '', worker = '', list = ''] = step.split(' ');
  return { verb, author, worker, list };
}

/**
 * Returns the check for two commands that change one list, unless the list is uncertain at their start. On
 * one host, they apply in the order of their arrival. On two hosts, they apply in either order, or one warns.
 */
function expectList(
  world: World,
  commands: readonly ListCommand[],
): ((results: RoleChange[]) => void) | undefined {
  const [first, second] = commands as [ListCommand, ListCommand];
  const areListCommands = commands.every(({ verb }) => verb === 'demote' || verb === 'grant');
  if (commands.length !== 2 || !areListCommands || first.worker !== second.worker) return undefined;

  const worker = world.host(first.worker)!;
  const memberOn = (name: string) => world.host(name)!.daemon!.cluster.node.members().get(worker.nodeName)!;
  const { networks } = world.roles.of(worker, memberOn(first.author).keyHex);
  const [before = '', ...alternatives] = new Set(commands.flatMap(({ author }) => networks.valuesOn(author)));
  if (alternatives.length > 0 || worker.isEphemeral) return undefined;

  const isOneHost = first.author === second.author;
  const orders = isOneHost ? [commands] : [commands, commands.toReversed()];
  const outcomes = orders.map((order) => order.reduce(listAfter, before));
  const allowed = [...new Set(outcomes)];

  return (results) => {
    if (!isOneHost && results.some(warnsOfLoss)) return;

    for (const { author } of commands) {
      const list = listOf(memberOn(author).grant?.networks);
      // A promotion outweighs all lists.
      if (list === undefined || allowed.includes(list)) continue;
      throw new Broken(
        'current',
        `${worker.name} on ${author} has "${list}", and not "${allowed.join('" or "')}"`,
      );
    }
  };
}

function listAfter(before: string, { verb, list }: ListCommand): string {
  return verb === 'grant' ? extendedList(before, list) : list;
}

function warnsOfLoss({ unconfirmed, warnings }: RoleChange): boolean {
  return unconfirmed.length > 0 || warnings.some((text) => /replaced this change|not confirmed/.test(text));
}
