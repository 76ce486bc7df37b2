/**
 * `overlayd ping`: measures the round-trip time to another host, over the data path and over gossip. The exit
 * code is 1 if there is no reply at all.
 */
import { InvalidArgumentError } from 'commander';
import type { Command } from 'commander';
import { clientVerb, withClient } from '../../../platform/cli/client-command.ts';
import type { ClientOptions } from '../../../platform/cli/client-command.ts';
import { EXIT } from '../../../platform/cli/context.ts';
import type { CliContext } from '../../../platform/cli/context.ts';
import { parseDuration } from '../../../platform/cli/duration.ts';
import { printJson, printable } from '../../../platform/cli/output.ts';
import { repeat } from '../../../platform/cli/repeat.ts';
import { LATE_HOST_FIX } from '../../../cluster/peers/port-blame.ts';
import { statusApi } from '../api.ts';
import { isAcrossRouter } from '../schemas.ts';
import type { Ping } from '../schemas.ts';

const SECOND_MS = 1_000;

interface PingOptions extends ClientOptions {
  readonly count?: number;
  readonly interval?: number;
}

export function pingCommand(context: CliContext): Command {
  return clientVerb(
    'ping',
    "measure the round-trip time to a host, over the containers' data path and over gossip",
    ['overlayd ping host-b', 'overlayd ping host-b -c 3'],
  )
    .argument('<HOST>', 'name or address of a host')
    .option('-c, --count <N>', 'stop after this many pings (default: run until Ctrl-C)', parseCount)
    .option('-i, --interval <DURATION>', 'time between pings (default: 1s)', parseDuration)
    .action(async (host: string, options: PingOptions) => {
      const { count = Infinity, interval = SECOND_MS } = options;
      const pings: Ping[] = [];
      let advice = '';
      await repeat(interval, async () => {
        const ping = await withClient(options.socket, (client) =>
          client.ask(statusApi.ping, { parameters: { name: host } }),
        );
        pings.push(ping);
        if (options.output === 'json') printJson(context, ping);
        else {
          const before = advice;
          advice = adviceOf(ping);
          context.out(lineOf(ping, pings.length) + (advice === before ? '' : advice));
        }
        return pings.length < count;
      });
      if (options.output !== 'json') context.out(summaryOf(pings));
      if (!pings.some(isAnswered)) context.exitCode = EXIT.failed;
    });
}

/**
 * Hosts behind different routers exchange no echoes. Their gossip passes through a reachable host, like their
 * traffic.
 */
const isAnswered = ({ data, gossip, routerPath }: Ping): boolean =>
  (routerPath === 'relay' ? gossip : data).rttMs !== undefined;

function parseCount(text: string): number {
  if (!/^[1-9]\d{0,8}$/.test(text)) throw new InvalidArgumentError('Expected a number of at least 1.');
  return Number(text);
}

function lineOf({ name, gossip, data }: Ping, number: number): string {
  return (
    printable(`${name}: seq=${number}  data path ${timeOf(data.rttMs)}  gossip ${timeOf(gossip.rttMs)}`) +
    '\n'
  );
}

/** Describes what blocks the traffic and how to fix it. Returns an empty string if both ports reply. */
function adviceOf({ name, data, gossip, relay, routerPath, fix, late }: Ping): string {
  const port = portOf(data.addr);
  const way = relay === undefined ? '' : ` Until then, traffic goes through ${relay}.`;
  const dataPath = {
    open: '',
    unknown: `Its data path is not checked: ${name} is not alive, or has just joined.`,
    // Without gossip, the host may just be down.
    silent:
      gossip.rttMs === undefined
        ? ''
        : `UDP ${port} of ${name} does not answer: open it there, in firewalls and security groups.${way}`,
    'shut-here': `${name} answers, but UDP ${port} of this host is blocked: open it here.${way}`,
  }[data.state];
  const viaRouter =
    routerPath === 'relay'
      ? `${name} is behind another router, so only gossip is measured. Traffic goes through ${relay ?? 'a relay'}; ping that host to check the data path.`
      : fix && `No UDP passes between ${name} and this host. ${fix}${way}`;
  const silent = isAcrossRouter({ routerPath }) ? name : `UDP ${portOf(gossip.addr)} of ${name}`;
  const noGossip = `${silent} does not answer: check that overlayd runs there.`;
  const lateness = `This host is running late, and may have missed the reply. ${LATE_HOST_FIX}`;
  const lines = [
    late === true ? lateness : (viaRouter ?? dataPath),
    gossip.rttMs === undefined ? noGossip : '',
  ];
  return lines.flatMap((line) => (line === '' ? [] : [`  ${printable(line)}\n`])).join('');
}

const portOf = (addr = ''): string => addr.slice(addr.lastIndexOf(':') + 1);
const timeOf = (ms: number | undefined): string => (ms === undefined ? '-' : `${ms.toFixed(2)} ms`);

function summaryOf(pings: readonly Ping[]): string {
  const [first] = pings;
  if (first === undefined) return '';
  const line = (what: string, times: readonly (number | undefined)[]): string => {
    const known = times.filter((ms) => ms !== undefined);
    const lost = Math.round((1 - known.length / times.length) * 100);
    const mean = known.reduce((sum, ms) => sum + ms, 0) / known.length;
    const spread = [Math.min(...known), mean, Math.max(...known)].map((ms) => ms.toFixed(2)).join('/');
    const trips = known.length === 0 ? '' : `, min/avg/max ${spread} ms`;
    return `${what}: ${times.length} sent, ${known.length} answered, ${lost} % lost${trips}\n`;
  };
  return [
    `\n--- ${printable(first.name)} ---\n`,
    first.routerPath === 'relay'
      ? ''
      : line(
          'data path',
          pings.map(({ data }) => data.rttMs),
        ),
    line(
      'gossip',
      pings.map(({ gossip }) => gossip.rttMs),
    ),
  ].join('');
}
