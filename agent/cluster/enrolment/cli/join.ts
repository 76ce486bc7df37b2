/**
 * `overlayd join`: joins a closed cluster with a token, or any cluster through the addresses of its hosts.
 */
import { isIP } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Command } from 'commander';
import { CAUSE } from '../../../platform/base/findings/causes.ts';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { setting } from '../../../platform/base/setting.ts';
import { clientVerb, withClient } from '../../../platform/cli/client-command.ts';
import type { ClientOptions } from '../../../platform/cli/client-command.ts';
import { EXIT } from '../../../platform/cli/context.ts';
import type { CliContext } from '../../../platform/cli/context.ts';
import { printJson, printable } from '../../../platform/cli/output.ts';
import { parseHostPort } from '../../../platform/config/address.ts';
import { decodeText } from '../../../platform/config/files/text.ts';
import { findToken, isTokenText, readToken } from '../../../platform/config/token.ts';
import { gossipApi } from '../../gossip/api.ts';
import { clusterApi } from '../api.ts';
import { NAME_PENDING } from '../refusals.ts';
import type { ClusterChange, ClusterInfo } from '../schemas.ts';
import {
  advertiseOption,
  firewallFindings,
  printFindings,
  requestUnlessMember,
  stateDirOption,
  reportStored,
  withDaemon,
} from './daemon-access.ts';
import type { EntryOptions } from './daemon-access.ts';

const WAIT_MS = 30_000;
/** An earlier ephemeral host with the same name is removed after ten minutes by default. */
const NAME_WAIT_MS = 15 * 60_000;
const POLL_MS = 250;
/** Enough for a token in a page of other text. Guards against a device or a large file on stdin. */
const STDIN_MAX_BYTES = 65_536;

const BEHIND_ROUTER = `This host is behind a router, so only encrypted networks lead to it.
On a cloud machine with its own public address, open overlayd's ports in its firewall and security group instead.
`;

type JoinOptions = ClientOptions & EntryOptions;

export function joinCommand(context: CliContext): Command {
  const join = clientVerb(
    'join',
    'join a cluster with a token and start the service, or join through hosts',
    [
      'overlayd join ovd1.AH88mgK…',
      'overlayd join - < file    the token may be anywhere in the text',
      'overlayd join 192.0.2.1   on a member, with a keyring, or in an open cluster',
      'overlayd join host-a:7946 host-b:7946',
    ],
  )
    .argument('<ADDR...>', 'a token, "-" to read it from stdin, or HOST[:PORT] of hosts in the cluster')
    .addOption(advertiseOption())
    .addOption(stateDirOption());
  return join.action(async (words: string[], options: JoinOptions) => {
    const token = words.find((word) => word === '-' || isTokenText(word));
    if (token !== undefined) {
      const others = words.filter((word) => word !== token);
      if (token === '-' && others.length > 0) join.error('error: "-" must be the only argument');
      // Other words were pasted with the token, but an address would be meant to have an effect.
      if (others.length > 0 && others.every((word) => isIP(parseHostPort(word, 1)?.host ?? '') !== 0))
        join.error(
          'error: a token contains its addresses; for another one, run "overlayd invite --addr HOST"',
        );
      return joinWithToken(context, options, findToken(token === '-' ? await readStdin() : words.join(' ')));
    }
    if (options.advertiseAddr !== undefined)
      join.error(`error: --advertise-addr needs a token; without one, set ${setting('advertise-addr')}`);
    const wrong = words.find((address) => parseHostPort(address, 1) === undefined);
    if (wrong !== undefined) join.error(`error: '${wrong}' is not HOST or HOST:PORT`);
    return joinThrough(context, options, words);
  });
}

async function readStdin(): Promise<string> {
  let bytes = Buffer.alloc(0);
  for await (const chunk of process.stdin as AsyncIterable<Buffer>) {
    bytes = Buffer.concat([bytes, chunk]);
    if (bytes.length > STDIN_MAX_BYTES || (process.stdin.isTTY && isTokenText(decodeText(bytes)))) break;
  }
  return decodeText(bytes).trim();
}

async function joinWithToken(context: CliContext, options: JoinOptions, token: string): Promise<void> {
  readToken(token);
  const startMs = performance.now();
  let isRequested = false;
  const prepare = requestUnlessMember({ type: 'join', token }, () => {
    isRequested = true;
  });
  const first = await withDaemon(context, options, prepare, (client) =>
    client.ask(clusterApi.join, { body: { token, advertiseAddr: options.advertiseAddr } }),
  );
  if (first === undefined) {
    const what = isRequested ? 'The token is used at the next start.' : 'This host is a member already.';
    return reportStored(context, options, `${what} Now run "overlayd run".`);
  }
  let { cluster } = first;
  let waitMs = WAIT_MS;
  while (cluster.joining?.state === 'trying' && performance.now() - startMs < waitMs) {
    if (cluster.joining.code === NAME_PENDING && waitMs !== NAME_WAIT_MS) {
      waitMs = NAME_WAIT_MS;
      context.err(`waiting: ${printable(cluster.joining.error)}\n  ${printable(cluster.joining.hint)}\n`);
    }
    await sleep(POLL_MS);
    cluster = await withClient(options.socket, (client) => client.ask(clusterApi.show));
  }
  if (cluster.joining !== undefined) {
    if (cluster.joining.state === 'trying') printFindings(context, await firewallFindings(options));
    throw joinError(cluster.joining);
  }
  // The daemon checks its address in the request that finds it admitted.
  const { addressProblem, behindRouter } =
    first.cluster.joining === undefined
      ? first
      : await withClient(options.socket, (client) => client.ask(clusterApi.join, { body: { token } }));
  const result = { cluster, wasMember: first.wasMember && !isRequested, addressProblem, behindRouter };
  const isFatal = addressProblem?.fatal === true;
  const firewall = await firewallFindings(options);
  printFindings(context, firewall);
  const isExplained = !isFatal && firewall.some(({ id }) => id === CAUSE.gossipFirewall);
  if (addressProblem !== undefined && !isExplained) {
    const lead = isFatal
      ? `overlayd: this host is admitted to cluster ${cluster.id}, but cannot work yet`
      : 'warning';
    context.err(`${lead}: ${printable(addressProblem.error)}\n  ${printable(addressProblem.hint)}\n`);
  }
  if (isFatal) context.exitCode = EXIT.failed;
  if (!result.wasMember)
    for (const notice of cluster.setAside ?? []) context.err(`warning: ${printable(notice)}\n`);
  if (options.output === 'json') printJson(context, result);
  else if (!isFatal) context.out(`${printable(joinedText(result))}\n${behindRouter ? BEHIND_ROUTER : ''}`);
}

function joinError({ state, code, error, hint }: NonNullable<ClusterInfo['joining']>): OverlaydError {
  const exitCode =
    code === 'OVL_NETWORK_CLASH' ? EXIT.failed : state === 'trying' ? EXIT.unreachable : EXIT.notPermitted;
  return new OverlaydError(code, printable(error), { hint: printable(hint), exitCode });
}

function joinedText({ cluster: { id, members, joinedThrough }, wasMember }: ClusterChange): string {
  const hosts = `${members} ${members === 1 ? 'host' : 'hosts'}`;
  if (wasMember) return `this host is already a member of cluster ${id}; ${hosts}`;
  const through = joinedThrough === undefined ? '' : ` through ${joinedThrough.name} (${joinedThrough.addr})`;
  return `joined cluster ${id}${through}; ${hosts}`;
}

async function joinThrough(context: CliContext, options: ClientOptions, addresses: string[]): Promise<void> {
  const result = await withClient(options.socket, (client) =>
    client.ask(gossipApi.join, { body: { addresses } }),
  );
  if (options.output === 'json') printJson(context, result);
  else context.out(`joined through ${result.joined} of ${addresses.length}\n`);
  for (const { addr, error, hint } of result.errors) {
    context.err(`overlayd: ${printable(addr)}: ${printable(error)}\n`);
    if (hint !== undefined) context.err(`  ${printable(hint)}\n`);
  }
  printFindings(context, await firewallFindings(options));
  if (result.errors.length > 0) context.exitCode = EXIT.failed;
}
