/**
 * Repeats a trace for each backend of a service. The load balancer tries another backend when one refuses, so
 * neither a client nor a single trace notices a backend that listens on the wrong port.
 *
 * Each repetition is an ordinary trace to the backend's own address, which hosts of any version can follow.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { isServing, takesConnections } from '../../../proto/services/backends.ts';
import type { Backend, BackendState } from '../../../proto/services/backends.ts';
import { identify } from '../../../proto/services/containers.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { ListingsFeature } from '../listings/feature.ts';
import { Directory } from './directory.ts';
import type { DirectoryOptions } from './directory.ts';
import { NOT_ACCEPTED } from './listeners.ts';
import { ofFamily } from './networks.ts';
import type { Connection, Explanation, TriedBackend } from './schemas.ts';

/** A host handles two requests a second once their burst is used up (rpc.ts). */
const TRACES_AT_ONCE = 2;

interface BackendsOptions extends DirectoryOptions {
  readonly listings: Pick<ListingsFeature, 'services'>;
}

interface TracedService {
  readonly name: string;
  readonly backends: readonly Backend[];
}

/** Traces the same connection between two addresses. Throws OverlaydError. */
type Trace = (from: string, to: string) => Promise<Explanation>;
type Tried = Pick<TriedBackend, 'result' | 'detail' | 'fix'> & Pick<Explanation, 'verdict'>;

/** The service that a trace has led to, with the backends that its source reaches. */
export async function serviceOf(
  options: BackendsOptions,
  { from, to, legs: [first] }: Explanation,
  given: Connection,
  endMs: number,
): Promise<TracedService | undefined> {
  // A packet for the host, or for another network, reaches no service of the sender's network.
  if (first?.network === undefined || first.outcome === 'to-host') return undefined;
  if (first.cause === 'different-networks') return undefined;
  const directory = new Directory(options);
  const network = directory.networks.find(({ name, index }) => name === first.network && index !== undefined);
  // The name also counts, because not every service has a virtual IP, or the same one on the sender's host.
  const wanted = withoutAffixes(given.to.toLowerCase(), first.network);

  if (network !== undefined) {
    const { name } = directory.serviceAt(to, network) ?? options.services.of(network.vni).get(wanted) ?? {};
    return name === undefined ? undefined : directory.reachedBy({ network, ips: [from] }, { name });
  }

  // This host is not attached to the network, and a worker may not even know its name.
  const listing = options.listings.services(first.network).catch(() => undefined);
  const { rows = [] } = (await before(endMs, listing)) ?? {};
  const row =
    rows.find(({ addresses }) => addresses?.includes(to)) ??
    rows.find(({ name, mode }) => name === wanted && mode !== undefined);
  if (row === undefined) return undefined;
  const backends = row.members.map((each) => ({ ...each, state: (each.state ?? 'running') as BackendState }));
  return ofOwnProject({ name: row.name, backends }, given.from.toLowerCase());
}

function withoutAffixes(name: string, network: string): string {
  return name.replace(/^tasks\./, '').replace(new RegExp(`\\.${RegExp.escape(network)}\\.?$`, 'i'), '');
}

/** A listing does not have the Compose projects of its containers, but their names usually show them. */
function ofOwnProject({ name, backends }: TracedService, source: string): TracedService {
  const own = backends.filter(({ container }) => {
    const { project } = identify({ name: container, aliases: [name] });
    return project !== undefined && [`${project}-`, `${project}_`].some((start) => source.startsWith(start));
  });
  return { name, backends: own.length > 0 ? own : backends };
}

/** Adds the result for each backend. Those that are not traced by `endMs` count as unchecked. */
export async function withBackends(
  explanation: Explanation,
  { name, backends: all }: TracedService,
  trace: Trace,
  endMs: number,
): Promise<Explanation> {
  const { from, to } = explanation;
  const isAnyServing = all.some(isServing);
  const backends = all.flatMap(({ container, host, state, addresses }) => {
    const address = ofFamily(addresses, to);
    return address === undefined ? [] : { container, host, address, state };
  });
  if (backends.length === 0) return explanation;

  // A packet to its own address never leaves a container, so the trace starts at another backend.
  const trySource = async (): Promise<Tried> => {
    const other = backends.find(({ address, state }) => address !== from && state !== 'gone');
    const tried = await attempt(trace, other?.address ?? from, other === undefined ? to : from);
    if (tried.result === 'does-not-arrive')
      return { result: 'unchecked', detail: 'It is the source. Give another container as the source.' };
    return { ...tried, ...(explanation.verdict !== undefined && { verdict: explanation.verdict }) };
  };
  const tryBackend = async (backend: (typeof backends)[number]): Promise<Tried> => {
    const isUsed = takesConnections(backend, isAnyServing);
    // A program that is starting or stopping need not listen.
    if (!isUsed && backend.state !== 'unhealthy') return { result: 'unused' };

    const tried = await (backend.address === from ? trySource() : attempt(trace, from, backend.address));
    if (isUsed) return tried;
    return { result: 'unused', ...(tried.result === 'not-accepted' && remarkOf(tried)) };
  };

  const results = new Map<object, Tried>();
  const waiting = backends.values();
  const work = async (): Promise<void> => {
    for (const backend of waiting) if (monotonicMs() < endMs) results.set(backend, await tryBackend(backend));
  };
  await before(endMs, Promise.all(Array.from({ length: TRACES_AT_ONCE }, work)));

  const late: Tried = {
    result: 'unchecked',
    detail: 'The time has run out. Give its address as the destination.',
  };
  const shown = backends.map((backend) => {
    const tried = results.get(backend) ?? late;
    return { ...backend, result: tried.result, ...remarkOf(tried) };
  });
  return { ...withCommonVerdict(explanation, [...results.values()]), service: { name, backends: shown } };
}

/** Resolves to undefined if the work has not ended in time. */
function before<T>(endMs: number, work: Promise<T>): Promise<T | undefined> {
  return Promise.race([work, sleep(Math.max(0, endMs - monotonicMs()), undefined, { ref: false })]);
}

async function attempt(trace: Trace, from: string, to: string): Promise<Tried> {
  try {
    const { arrives, verdict, legs } = await trace(from, to);
    const remark = { ...remarkOf(legs.at(-1)!), ...(verdict !== undefined && { verdict }) };
    if (!arrives) return { result: 'does-not-arrive', ...remark };
    return { result: NOT_ACCEPTED.test(remark.detail ?? '') ? 'not-accepted' : 'arrives', ...remark };
  } catch (error) {
    if (!(error instanceof OverlaydError)) throw error;
    return { result: 'unchecked', detail: `The trace has failed: ${error.message}.` };
  }
}

function remarkOf({ detail, fix }: Pick<Tried, 'detail' | 'fix'>): Pick<Tried, 'detail' | 'fix'> {
  return { ...(detail !== undefined && { detail }), ...(fix !== undefined && { fix }) };
}

/** A script that expects a verdict must not depend on which backend the first trace has chosen. */
function withCommonVerdict({ verdict, ...explanation }: Explanation, results: readonly Tried[]): Explanation {
  const traced = results.filter(({ result }) => result !== 'unused' && result !== 'unchecked');
  const arrives = explanation.arrives && traced.every(({ result }) => result !== 'does-not-arrive');
  const isCommon = verdict !== undefined && traced.every((each) => each.verdict === verdict);
  return { ...explanation, arrives, ...(isCommon && { verdict }) };
}
