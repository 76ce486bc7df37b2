/**
 * Brings a Node that has no cluster into the one of the Secret, or lets it found the cluster.
 *
 * The Node that first writes `founder`, conditional on the version of the Secret, founds. A second cluster
 * would split the pod network, so a Node founds only while nothing indicates that members exist.
 */
import { describeJoin } from '../../cluster/enrolment/refusals.ts';
import { listed } from '../../platform/base/findings/limits.ts';
import type { Log } from '../../platform/base/log.ts';
import type { ClusterHost } from './cluster-host.ts';
import { nodeEntry } from './secret.ts';
import type { ClusterSecret, Entries, Token } from './secret.ts';
import { survivors } from './situation.ts';
import type { Obstacle, Situation } from './situation.ts';

/** The time in which members refill an emptied Secret. */
const REFILL_MS = 2_000;
/**
 * The same time if other Nodes are ready, and so may be members. It exceeds the longest pause between two
 * attempts to watch.
 */
const REFILL_AMONG_READY_MS = 30_000;
/** After this time without a token, another Node replaces the founder. */
const FOUNDER_MS = 120_000;
/** When no listed Node is left, hosts outside Kubernetes get this time to accept the token. */
const ABANDONED_MS = 60_000;

const WAIT = 'Wait a moment.';

export interface NewcomerParts {
  readonly host: ClusterHost;
  readonly secret: Pick<ClusterSecret, 'name' | 'writeIfUnchanged'>;
  /** Keeps the attempts with this token running. */
  readonly present: (token: Token) => Promise<void>;
  readonly log: Log;
}

/** Returns what this Node waits for, or undefined if it has founded the cluster. */
export function enrol(parts: NewcomerParts, situation: Situation): Promise<Obstacle | undefined> {
  const { token } = situation.secret;
  return token === undefined ? found(parts, situation) : join(parts, situation, token);
}

async function join(parts: NewcomerParts, situation: Situation, token: Token): Promise<Obstacle> {
  const { host, secret, present, log } = parts;
  const { listed: keys } = situation.secret;
  const others = survivors(situation).filter((name) => name !== host.name);
  if ((keys.get(host.name) ?? host.key) !== host.key && others.length > 0) {
    return {
      what: `the cluster has not yet removed the earlier host named "${host.name}"`,
      fix: `That takes about half a minute once the earlier host is down. Check that overlayd runs on one of the Nodes ${listed(others)}.`,
    };
  }
  await present(token);
  const joining = host.joining();
  const hasAnswer = joining?.objection !== undefined || joining?.refusal?.reason === 'name-taken';
  const isAbandoned = keys.size > 0 && others.length === 0 && !hasAnswer;
  if (isAbandoned && situation.hasLasted(`abandoned ${token.id}`, ABANDONED_MS)) {
    log.warn({}, `no Node of cluster ${token.cluster} is left, so the Nodes create a new cluster`);
    await claim(parts, situation);
  }
  if (joining === undefined) return { what: `it is trying the token in Secret ${secret.name}`, fix: WAIT };
  const { error: what, hint } = describeJoin(joining, host.name);
  if (joining.objection !== undefined) return { what, fix: `${hint} To stop the pods, drain this Node.` };
  if (hasAnswer) {
    return {
      what,
      fix: `If that host no longer exists, run "overlayd peers rm ${host.name}" on a member. Otherwise rename that host.`,
    };
  }
  const ports = [...new Set(token.addresses.map(({ port }) => port))].join(', ');
  return {
    what,
    fix:
      keys.size === 0
        ? `Check that TCP and UDP ${ports} are open to those hosts, or put a new reusable token into Secret ${secret.name}.`
        : `Check that overlayd runs on the other Nodes, and that TCP and UDP ${ports} are open between them. Delete Nodes that no longer exist.`,
  };
}

async function found(parts: NewcomerParts, situation: Situation): Promise<Obstacle | undefined> {
  const { host, secret } = parts;
  const { founder, tokenError } = situation.secret;
  if (tokenError !== undefined) {
    return {
      what: `the entry "token" in Secret ${secret.name} is damaged: ${tokenError}`,
      fix: 'Replace it with a token from "overlayd invite --reusable --admin --ttl 7d", or delete it.',
    };
  }
  const members = survivors(situation).filter((name) => name !== founder && name !== host.name);
  if (members.length > 0) {
    return {
      what: `Secret ${secret.name} has no token`,
      fix: `A member writes it. Check that overlayd runs on one of the Nodes ${listed(members)}, or delete those Nodes.`,
    };
  }
  if (founder === host.name) {
    await host.found();
    return undefined;
  }
  if (founder !== undefined) {
    if (situation.hasLasted(`founder ${founder}`, FOUNDER_MS)) await claim(parts, situation);
    return {
      what: `Node "${founder}" is creating the cluster`,
      fix: 'Wait. After two minutes another Node takes over.',
    };
  }
  const isAnotherReady = [...situation.nodes.objects].some(
    ([name, { isReady }]) => isReady && name !== host.name,
  );
  if (situation.hasLasted('no token', isAnotherReady ? REFILL_AMONG_READY_MS : REFILL_MS))
    await claim(parts, situation);
  return { what: `Secret ${secret.name} has no token yet`, fix: WAIT };
}

/** Makes this Node the founder, unless the Secret has changed. The next step sees the result. */
async function claim({ host, secret }: NewcomerParts, { secret: content }: Situation): Promise<void> {
  const entries: Entries = { founder: host.name, token: null };
  for (const name of content.listed.keys()) entries[nodeEntry(name)] = null;
  await secret.writeIfUnchanged(content, entries);
}
