/** `overlayd explain`: a line for each host on the packet's way. */
import type { Command } from 'commander';
import { clientVerb, withClient } from '../cli/client-command.ts';
import type { ClientOptions } from '../cli/client-command.ts';
import { EXIT } from '../cli/context.ts';
import type { CliContext } from '../cli/context.ts';
import { printJson, printable } from '../cli/output.ts';
import { explainApi } from './api.ts';
import type { Explanation, Leg } from './schemas.ts';

interface ExplainFlags extends ClientOptions {
  readonly port?: string;
  readonly udp?: boolean;
}

export function explainCommand(context: CliContext): Command {
  return clientVerb(
    'explain',
    'tell what would happen to a packet between containers, host by host, and why',
    ['overlayd explain web db --port 5432', 'overlayd explain 10.42.0.2 192.0.2.53 --port 53 --udp'],
  )
    .argument('<FROM>', 'a container: name or address')
    .argument('<TO>', 'a container, a service, or any address')
    .option('--port <N>', 'TCP port of the destination; without it: ping')
    .option('--udp', 'the port is one of UDP')
    .action(async (from: string, to: string, { port, udp, ...options }: ExplainFlags) => {
      const query = {
        from,
        to,
        ...(port !== undefined && { port }),
        ...(udp === true && { protocol: 'udp' }),
      };
      const explanation = await withClient(options.socket, (client) =>
        client.ask(explainApi.explain, { query }),
      );
      if (options.output === 'json') printJson(context, explanation);
      else context.out(render(explanation));
      if (!explanation.arrives) context.exitCode = EXIT.failed;
    });
}

function render({ from, to, arrives, legs }: Explanation): string {
  const last = legs.at(-1);
  const lines = [
    `${from} -> ${to}`,
    ...legs.map((leg) => `  ${leg.host}: ${describe(leg)}`),
    [verdict(arrives, last), last?.detail ?? []].flat().join(' '),
    ...(last?.fix === undefined ? [] : [`Fix: ${last.fix}`]),
  ];
  return `${lines.map(printable).join('\n')}\n`;
}

function verdict(arrives: boolean, last: Leg | undefined): string {
  if (!arrives) return 'It does not arrive.';
  if (last?.outcome !== 'to-host') return 'It arrives.';
  return `It leaves the overlay network. The routes and the firewall of ${last.host} decide what happens next.`;
}

function describe({ outcome, to, relay, encrypted, network, reason }: Leg): string {
  const via = relay === undefined ? '' : ` via ${relay}`;
  const what: Record<Leg['outcome'], string> = {
    sent: `sends it to ${to}${via}, ${encrypted === true ? 'encrypted' : 'unencrypted'}`,
    delivered: `delivers it to ${to}`,
    'to-host': 'hands it to its own network stack',
    refused: 'refuses it, and tells the sender',
    dropped: reason === undefined ? 'cannot deliver it' : 'drops it',
  };
  const notes = [network && `network ${network}`, reason && `counted as ${reason}`].filter(Boolean);
  return `${what[outcome]}${notes.length === 0 ? '' : ` (${notes.join(', ')})`}`;
}
