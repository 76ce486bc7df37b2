/**
 * A random history of servers and hosts behind routers. After the last fault, all members must find each
 * other again.
 */
import { below } from '../../proto/rng.ts';
import type { ClosedHost } from './closed-host.ts';
import { Homes, areAlive } from './homes.ts';

const STEPS = 12;
/** Longer than the 10 s of a single fault, because several faults overlap. */
const ALIVE_MS = 20_000;
/** Gossip may miss a host with a refutation. That host keeps its suspicion until its next push/pull. */
const PUSH_PULL_MS = 30_000;
/** Enough for the new gossip key after a removal. */
const KEYS_MS = 60_000;

/** Returns nothing, or the violated rule and the steps that have led to it. */
export function playCampaign(seed: number): string[] {
  const homes = new Homes(seed);
  const { sim } = homes;
  const rng = sim.rng.fork('campaign');
  const pick = <T>(items: readonly T[]): T => items[below(rng, items.length)]!;
  const servers = ['s1', 's2'].slice(0, 1 + below(rng, 2)).map((name) => homes.server(name));
  const routers = [homes.router(), homes.router()];
  for (const router of routers) router.sendsResets = pick([false, true]);
  const atHome = ['a', 'b', 'c'].map((name, i) => homes.home(name, routers[i % 2]));
  homes.settle();

  const [victim, steps] = [pick(atHome), [] as string[]];
  let members = homes.hosts;
  const faults: Record<string, (host: ClosedHost) => void> = {
    'a new public address': () => homes.renumber(pick(routers)),
    'lost mappings': () => pick(routers).loseMappings(),
    restart: (host) => host.restart(),
    crash: ({ node }) => node.crash(),
    pause: ({ node }) => (node.isRunning ? node.pause() : undefined),
    isolation: (host) =>
      homes.partition(
        [host],
        homes.hosts.filter((other) => other !== host),
      ),
    'a cut to a server': ({ node }) => sim.network.cut(node.addr.ip, pick(servers).node.addr.ip),
    loss: () => sim.after(10_000, sim.network.impair({ loss: 0.1, jitterMs: 100 })),
    repair: () => repair(homes),
    removal: (host) => {
      if (host === victim || !members.includes(victim) || !host.node.isRunning || host.node.isPaused) return;
      host.revoke(victim);
      members = members.filter((member) => member !== victim);
    },
  };
  for (let step = 0; step < STEPS; step++) {
    const [[name, fault], host] = [pick(Object.entries(faults)), pick(homes.hosts)];
    steps.push(`${Math.round(sim.now)} ms: ${name} (${host.name})`);
    fault(host);
    sim.run(below(rng, 12_000));
  }
  repair(homes);

  const isRemoved = !members.includes(victim);
  const rules: Record<string, () => boolean> = {
    'all members are connected': () =>
      homes.until(() => areAlive(members, ['alive', 'suspect']), isRemoved ? KEYS_MS : ALIVE_MS),
    'all suspicions end': () => homes.until(() => areAlive(members), PUSH_PULL_MS),
    'all members have the same key': () => homes.whole(KEYS_MS, members),
    'records reach all members': () => homes.sharesRecords(ALIVE_MS, members),
    'a removed host knows that': () =>
      !isRemoved || homes.until(() => homes.knowsRevocation(victim), ALIVE_MS),
    'the cluster stays quiet': () => {
      // A removed host suspects all members.
      if (isRemoved) victim.node.crash();
      sim.run(10_000);
      homes.failures.clear();
      sim.run(15_000);
      return homes.failures.size === 0;
    },
  };
  const violated = Object.keys(rules).find((rule) => !rules[rule]!());
  return violated === undefined ? [] : [`violated: ${violated}`, ...steps];
}

function repair({ sim, hosts }: Homes): void {
  sim.network.heal();
  for (const { node } of hosts)
    if (!node.isRunning) node.start();
    else if (node.isPaused) node.resume();
}
