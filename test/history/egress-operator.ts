/** Three simulated hosts, with an operator's commands for the egress hosts of the network "red". */
import type { Test } from 'tap';
import { updateOf } from '../../agent/overlay/networks/cli/networks-update.ts';
import { networksApi } from '../../agent/overlay/networks/commands/api.ts';
import { optionOf } from '../../agent/overlay/networks/options.ts';
import type { NetworkUpdate } from '../../agent/overlay/networks/options.ts';
import type { NetworkCreate } from '../../agent/platform/config/schema.ts';
import type { Host } from './host.ts';
import { Operator } from './operator.ts';

export const via = (list: string) => ({ labels: { 'overlayd.egress-via': list } });

export const listOn = ({ daemon }: Host): string =>
  optionOf(daemon!.networks.open.definitions.find('red')!, 'egressVia');

/** The settings that rule out an inherited list. */
export const OBSTACLES: Record<string, Partial<NetworkCreate>> = {
  'is internal': { internal: true },
  'masquerade=false': { labels: { 'overlayd.masquerade': 'false' } },
  // The next network inherits this one, so it comes last.
  'host-gateway=false': { labels: { 'overlayd.host-gateway': 'false' } },
};

export async function threeHosts(test: Test) {
  const operator = new Operator(test);
  const a = await operator.add('a');
  const [b, c] = [await operator.add('b', a), await operator.add('c', a)];
  const spread = async <T>(command: Promise<T>): Promise<T> => {
    const result = await command;
    await operator.wait(3);
    return result;
  };
  const create = (host: Host, more: Partial<NetworkCreate> = {}) =>
    spread(operator.ask(host, networksApi.create, { name: 'red', ...more }));
  const update = (host: Host, body: NetworkUpdate) =>
    spread(operator.ask(host, networksApi.update, body, 'red'));
  const remove = (host: Host) =>
    spread(
      operator.on(host, (daemon) => daemon.api(networksApi.remove, undefined, 'red', { force: 'true' })),
    );
  const recreate = (host: Host, more?: Partial<NetworkCreate>) => remove(host).then(() => create(host, more));
  const heal = (): Promise<void> => {
    operator.cut();
    return operator.wait(70);
  };
  /** Runs the first update that the doctor of `reporter` prints. */
  const typeFix = async (host: Host, reporter = host) => {
    const [, opt] = /"overlayd networks update red --opt (\S+)"/.exec(await operator.doctor(reporter))!;
    return update(host, updateOf({ opt: [opt!] }));
  };
  return { operator, a, b, c, create, update, remove, recreate, heal, typeFix };
}
