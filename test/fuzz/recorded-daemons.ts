/**
 * Runs the simulated daemons of an administrator and a worker once, with services on each. This provides
 * the administrator's disk and the worker's keys, and the worker's real records as seeds.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join as joinPath } from 'node:path';
import { clusterApi } from '../../agent/cluster/enrolment/api.ts';
import { loadIdentity } from '../../agent/cluster/identity/identity-file.ts';
import { networksApi } from '../../agent/overlay/networks/commands/api.ts';
import { attachmentsApi } from '../../agent/runtimes/attachments/api.ts';
import type { Signer } from '../../proto/signing.ts';
import { TABLE } from '../../proto/state/interface.ts';
import type { StateRecord } from '../../proto/state/interface.ts';
import type { Line } from '../agent/recording-log.ts';
import { Host } from '../history/host.ts';
import type { Daemon } from '../history/host.ts';
import type { Program } from '../history/program.ts';
import { join, start } from '../history/steps.ts';
import { Refusal, World } from '../history/world.ts';

export interface RecordedDaemons {
  /** Contains the backup of the administrator's state directory. */
  readonly directory: string;
  /** The administrator, which is switched off, and the simulated time at which that happened. */
  readonly admin: Host;
  readonly endedAtMs: number;
  /** The VNI of the network "red", which the worker may use. */
  readonly vni: number;
  readonly gossipKey: Uint8Array;
  readonly workerSigner: Signer;
  readonly workerMeta: Uint8Array;
  /** The records of both hosts. */
  readonly records: readonly StateRecord[];
}

export const IPS = { admin: '192.0.2.1', worker: '192.0.2.2' } as const;

export interface MachineOptions {
  readonly program: Program;
  readonly directory: string;
  readonly onLog: (line: Line) => void;
}

export function addMachine(
  world: World,
  name: keyof typeof IPS,
  { program, ...options }: MachineOptions,
): Host {
  const host = new Host(
    { ...options, name, ip: IPS[name], isEphemeral: false, scheduler: world.scheduler },
    program,
  );
  world.hosts.push(host);
  return host;
}

export function startContainer(
  host: Host,
  daemon: Daemon,
  container: string,
  ips: string[] = [],
): Promise<unknown> {
  const netns = `/run/netns/${container}`;
  host.machine.namespaces.add(netns);
  return daemon.api(attachmentsApi.add, {
    runtime: 'test',
    network: 'red',
    container,
    interface: 'eth0',
    netns,
    ips,
    service: container,
  });
}

export async function recordDaemons(program: Program): Promise<RecordedDaemons> {
  const directory = mkdtempSync(joinPath(tmpdir(), 'overlayd-fuzz-'));
  process.on('exit', () => rmSync(directory, { recursive: true, force: true }));

  const world = new World(1);
  const on = async <T>(host: Host, run: (daemon: Daemon) => T | Promise<T>): Promise<T> => {
    const result = await world.command(host, run);
    if (result instanceof Refusal) throw new Error(result.message);
    return result;
  };
  const options = { program, directory, onLog: () => {} };
  const admin = addMachine(world, 'admin', options);
  const worker = addMachine(world, 'worker', options);

  admin.environment = { OVERLAYD_INIT: 'true' };
  await start(world, admin);
  await world.wait(3_000);
  await on(admin, (daemon) => daemon.api(networksApi.create, { name: 'red', subnets: ['10.60.0.0/24'] }));
  await on(admin, (daemon) => daemon.api(networksApi.update, { policy: 'labels' }, 'red'));
  await on(admin, ({ ruleCommands }) =>
    ruleCommands.apply('red', { entries: [{ name: 'db', allow: ['web:80', '*:81', 'host:82'] }] }),
  );
  await on(admin, (daemon) => startContainer(admin, daemon, 'db'));

  const invitation = { worker: true, allowedNetworks: ['red'] };
  const { token } = await on(admin, (daemon) => daemon.api(clusterApi.invite, invitation));
  await join(world, worker, token);
  await world.wait(3_000);
  await on(worker, (daemon) => startContainer(worker, daemon, 'web'));
  // A fixed address in the service block gets a record of its own.
  await on(worker, (daemon) => startContainer(worker, daemon, 'fixed', ['10.60.0.140']));
  await world.wait(5_000);

  const { state, networks, keys } = admin.daemon!;
  const { vni } = networks.open.definitions.find('red')!;
  const records = [0, vni].flatMap((scope) =>
    Object.values(TABLE).flatMap((table) => [...state.records(scope, table)]),
  );
  const gossipKey = keys.encryption.keyring.primary.reveal().slice();
  const workerMeta = worker.daemon!.swim.self.meta;
  const { signer: workerSigner } = await loadIdentity(joinPath(directory, 'worker'));

  admin.kill();
  admin.backUp();
  return {
    directory,
    admin,
    endedAtMs: Math.ceil(world.scheduler.now),
    vni,
    gossipKey,
    workerSigner,
    workerMeta,
    records,
  };
}
