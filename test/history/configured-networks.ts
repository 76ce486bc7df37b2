/** Steps that the tests of the encryption of configured networks share. */
import { networksApi } from '../../agent/overlay/networks/commands/api.ts';
import type { NetworkDetail } from '../../agent/overlay/networks/schemas.ts';
import type { Host } from './host.ts';
import type { Operator } from './operator.ts';
import type { Program } from './program.ts';
import { start } from './steps.ts';

export const ENCRYPTED = { encrypted: true, mtu: 1418 };
export const UNENCRYPTED = { encrypted: false, mtu: 1450 };

/** Starts a daemon on a new machine, with no other settings than these. */
export async function launch(
  operator: Operator,
  name: string,
  environment: Record<string, string> = {},
  program?: Program,
): Promise<Host> {
  const host = operator.machine(name);
  host.environment = environment;
  host.program = program ?? host.program;
  await start(operator.world, host);
  await operator.wait(3);
  return host;
}

/** The encryption of a network in the host's forwarding table, and the MTU of its TAPs. */
export function settingOf({ daemon }: Host, name = 'overlay'): { encrypted: boolean; mtu: number } {
  const { vni, mtu } = daemon!.networks.open.joined.list().find((network) => network.name === name)!;
  const row = [...daemon!.forwarding.reconciler.view.participants()].find(({ own }) => own.vni === vni)!;
  return { encrypted: row.own.encrypted, mtu };
}

export const encryptOverlay = (operator: Operator, host: Host): Promise<NetworkDetail> =>
  operator.ask(host, networksApi.update, { encrypted: true }, 'overlay');
