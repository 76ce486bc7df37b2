/** Checks, while no daemon runs, that its ports are free and that the seeds accept connections. */
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import type { EventEmitter } from 'node:events';
import { connect, createServer } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { formatHostPort, ipFamily } from '../../platform/config/address.ts';
import type { Seed } from '../../platform/config/run-config.ts';
import { describeHolders, tcpPortHolders, udpPortHolders } from '../../platform/io/holders.ts';
import { CAUSE, CUT_OFF, hostDown } from '../../platform/base/findings/causes.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { reasonOf } from '../../platform/base/reason.ts';
import { setting } from '../../platform/base/setting.ts';

const SEED_PATIENCE_MS = 2_000;
const SEEDS_MAX = 16;
/** The process name of an unrelated program. This daemon is a script, which the kernel shows as node. */
const NAMESAKE = 'overlayd';

export interface Ports {
  readonly advertiseAddr: string;
  readonly dataPathAddr: string;
  readonly gossipPort: number;
  readonly dataPort: number;
  /** Undefined: off. */
  readonly metricsAddr?: { readonly host: string; readonly port: number } | undefined;
}

/** Binds each port briefly, because sockets of the kernel itself (a vxlan device) are in no table. */
export async function checkPortsFree(ports: Ports): Promise<Finding[]> {
  const { advertiseAddr, dataPathAddr, gossipPort, dataPort, metricsAddr } = ports;
  const found = await Promise.all([
    udpTrouble(dataPathAddr, dataPort).then((code) => portFinding(code, 'UDP', dataPort, 'data-port')),
    udpTrouble(advertiseAddr, gossipPort).then((code) => portFinding(code, 'UDP', gossipPort, 'gossip-port')),
    tcpTrouble(advertiseAddr, gossipPort).then((code) => portFinding(code, 'TCP', gossipPort, 'gossip-port')),
    metricsAddr &&
      tcpTrouble(metricsAddr.host, metricsAddr.port).then((code) =>
        portFinding(code, 'TCP', metricsAddr.port, 'metrics-addr'),
      ),
  ]);
  return found.filter((finding) => finding !== undefined);
}

/** Whether another program has this port, for UDP or for TCP. */
export async function isPortTaken(address: string, port: number): Promise<boolean> {
  return (await Promise.all([udpTrouble(address, port), tcpTrouble(address, port)])).includes('EADDRINUSE');
}

function portFinding(
  code: string | undefined,
  transport: 'UDP' | 'TCP',
  port: number,
  key: 'data-port' | 'gossip-port' | 'metrics-addr',
): Finding | undefined {
  const isOfHostAlone = key === 'metrics-addr';
  if (code === undefined) return undefined;
  if (code !== 'EADDRINUSE') {
    return {
      check: 'port',
      severity: 'error',
      what: `${transport} port ${port} cannot be bound: ${reasonOf({ code })}`,
      cure:
        code === 'EADDRNOTAVAIL'
          ? `Set ${setting(isOfHostAlone ? key : 'advertise-addr')} to an address of this host${key === 'data-port' ? ', and also data-path-addr if it is set' : ''}.`
          : `Set ${setting(key)} to another port.`,
    };
  }
  const holders = (transport === 'UDP' ? udpPortHolders : tcpPortHolders)(port);
  const who = describeHolders(holders) ?? 'a kernel vxlan device or a process in another container';
  const isNamesake = holders.some(({ command }) => command === NAMESAKE);
  const holder = isNamesake
    ? 'that process, an unrelated program of the same name (such as that of Junos)'
    : isOfHostAlone
      ? 'that process'
      : 'that process (dockerd in swarm mode uses 4789 and 7946)';
  return {
    check: 'port',
    severity: 'error',
    what: `${transport} port ${port} is in use by ${who}`,
    cure: `Stop ${holder}, or set ${setting(key)}${isOfHostAlone ? ' to another port or none' : ' on all hosts'}.`,
  };
}

async function udpTrouble(address: string, port: number): Promise<string | undefined> {
  const socket = createSocket({ type: ipFamily(address) === 4 ? 'udp4' : 'udp6' });
  const trouble = troubleBefore(socket, 'listening');
  socket.bind({ address, port, exclusive: true });
  return trouble.finally(() => socket.close());
}

async function tcpTrouble(host: string, port: number): Promise<string | undefined> {
  const server = createServer();
  const trouble = troubleBefore(server, 'listening');
  server.listen({ host, port, exclusive: true });
  return trouble.finally(() => server.close());
}

/** Waits for the event. Returns the code of the error that occurs instead, or undefined. */
function troubleBefore(socket: EventEmitter, event: string): Promise<string | undefined> {
  return once(socket, event).then(
    () => undefined,
    (error: NodeJS.ErrnoException) => error.code ?? error.message,
  );
}

/** For a host without peers: checks whether its seeds accept a TCP connection. */
export async function checkSeeds(
  seeds: readonly Seed[],
  peers: readonly { readonly name: string; readonly addr: string }[] = [],
): Promise<Finding[]> {
  const asked = seeds.slice(0, SEEDS_MAX);
  const troubles = await Promise.all(asked.map((seed) => seedTrouble(seed)));
  return troubles.flatMap((trouble, i) => {
    if (trouble === undefined) return [];
    const { host, port } = asked[i] as Seed;
    const where = formatHostPort(host, port);
    const blocked = trouble === 'ETIMEDOUT' || trouble === 'EHOSTUNREACH' || trouble === 'ENETUNREACH';
    const known = peers.filter(
      ({ name, addr }) => host === addr || host === name || host.startsWith(`${name}.`),
    );
    return [
      {
        check: 'seed',
        id: CAUSE.noSeed,
        possibleCauses: [...CUT_OFF, ...known.map(({ name }) => hostDown(name)), CAUSE.alone],
        severity: 'error' as const,
        what: `the seed ${where} accepts no TCP connection: ${reasonOf({ code: trouble })}`,
        cure: blocked
          ? `Check that ${host} is up, and that ${trouble === 'ENETUNREACH' ? 'this host has a route to it' : `firewalls and security groups pass TCP and UDP ${port}`}, or correct ${setting('join')}.`
          : `Start overlayd on ${host}, or correct ${setting('join')}. If it already runs there, check its address with "overlayd status" and change its setting "advertise-addr" to ${host}.`,
      },
    ];
  });
}

async function seedTrouble({ host, port }: Seed): Promise<string | undefined> {
  const socket = connect({ host, port });
  const tooLate = sleep(SEED_PATIENCE_MS, 'ETIMEDOUT', { ref: false });
  return Promise.race([troubleBefore(socket, 'connect'), tooLate]).finally(() => socket.destroy());
}
