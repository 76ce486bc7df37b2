/** The model detects a broken promise: each history passes, and fails after one change of the source. */
import { readFileSync } from 'node:fs';
import type { Plugin } from 'esbuild';
import t from 'tap';
import { runHistory } from './history.ts';
import { loadProgram } from './program.ts';
import { PROMISES } from './promises.ts';

interface Mutant {
  readonly fault: string;
  readonly file: RegExp;
  readonly change: readonly [from: string, to: string];
  readonly promise: keyof typeof PROMISES;
  readonly history: string;
}

/** Both sides of a partition give one address to different services. */
const COLLISION =
  'cluster 1 a b; create a red; wait 12; cut b; scale a red proxy 2; resolve a red; scale b red web7 2; resolve b red';

const MUTANTS: readonly Mutant[] = [
  {
    fault: 'does not sync the rules',
    file: /rule-files\.ts$/,
    change: ["'durable'", "'required'"],
    promise: 'durable',
    history: 'cluster 1 a b write=200; create a red; wait 12; cut b; blackout 99 rules a red 80',
  },
  {
    fault: 'forgets the networks that an absent host uses',
    file: /stored-uses\.ts$/,
    change: ['absent.flatMap((host) => host.uses)', '[]'],
    promise: 'connected',
    history: 'cluster 1 a b; create a red; run b red box1; wait 12; cut b; restart a; rm a red',
  },
  {
    fault: 'starts twins at the same address',
    file: /rules\/twins\.ts$/,
    change: ['names.indexOf(self) % 2 ** split', '0'],
    promise: 'unique',
    history: 'cluster 1 a b c d; cut c d; create a red; run a red box1; create c red; run c red box2',
  },
  {
    fault: 'keeps no addresses on a standby',
    file: /rules\/reserve\.ts$/,
    change: ['wanted <= 0', 'true'],
    promise: 'available',
    history: 'cluster 1 a b c; create a red; run a red box1; wait 15; kill a; wait 15; run b red box2',
  },
  {
    fault: 'ignores the virtual IPs of other hosts',
    file: /network-names\.ts$/,
    change: ['this.#claims.ofOthers()', '[]'],
    promise: 'virtual',
    history: COLLISION,
  },
  {
    fault: 'releases a resolved virtual IP',
    file: /address-holds\.ts$/,
    change: ['each !== hold && !each.isResolved', 'each !== hold'],
    promise: 'virtual',
    history: COLLISION,
  },
  {
    fault: 'does not restore its virtual IPs',
    file: /network-names\.ts$/,
    change: ['restored.held', '[]'],
    promise: 'virtual',
    history: `${COLLISION}; heal; wait 72; restart b`,
  },
  {
    fault: 'ignores the mode deny',
    file: /policy\/compile\.ts$/,
    change: ["if (mode === 'off')", "if (mode !== 'labels')"],
    promise: 'closed',
    history: 'cluster 1 a; create a red policy=deny; run a red box1',
  },
];

function mutation({ file, change: [from, to] }: Mutant): Plugin {
  return {
    name: 'mutation',
    setup(bundler) {
      bundler.onLoad({ filter: file }, ({ path }) => ({
        contents: readFileSync(path, 'utf8').replace(from, to),
        loader: 'ts',
      }));
    },
  };
}

const program = await loadProgram();

for (const mutant of MUTANTS)
  await t.test(`a history fails if the daemon ${mutant.fault}`, async (test) => {
    test.error(await runHistory(mutant.history, { programOf: () => program }));
    const faulty = await loadProgram(undefined, [mutation(mutant)]);
    const failure = await runHistory(mutant.history, { programOf: () => faulty });
    test.match(failure?.message, PROMISES[mutant.promise]);
  });
