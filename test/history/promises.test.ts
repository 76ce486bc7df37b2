/** The promises hold in the recorded histories, and in a few random ones. The soak suite has hundreds. */
import t from 'tap';
import { campaign } from './campaign.ts';
import { CASES } from './cases.ts';
import { runHistory, runSeed, shrink } from './history.ts';
import { loadProgram } from './program.ts';
import { meshPortOf, optionsIn } from './promises.ts';
import { runSeeds } from './seeds.ts';

const program = await loadProgram();
const programOf = () => program;

for (const [title, history] of CASES)
  await t.test(title, async (test) => test.error(await runHistory(history, { programOf })));

const HISTORIES = {
  'a repeated option wins against the earlier change of a removed host that returns':
    'cluster 1 a w; create a red policy=deny; wait 12; cut w; update w red policy=off; wait 110; update a red policy=deny',
  'a block may contain the former address of a container that has lost its network':
    'cluster 773528393 a p; create a red policy=labels; backup a; run p red box2; wait 12; restore a; demote a p -; wait 72; block a red',
  'a newcomer that is cut off, restarts and admits another host does not create the pool again':
    'cluster 1 a b; join a d; cut d; restart d; join d f; wait 12',
  'the host that such a newcomer admits does not create the pool either':
    'cluster 1 a b; join a f; cut f; join f d; wait 12',
  'the doctor names a container that started while its removed host was leaving':
    'cluster 1084074486 a b w; create b red host-gateway=false; run w red box1 10; restart w; expel a w; run w red box3',
  'a network gets addresses again although its creator lost it before any member knew its ranges':
    'cluster 89 a p; create a red; promote a p; wait 12; reinstall p; demote p a blue',
  'a network gets addresses again although its creator was removed before any member knew its ranges':
    'cluster 1 a b; create a red; wait 12; reinstall b; retire b a',
  'an update of one option merges with two updates of others':
    'cluster 1 a b; create a red mesh=true; wait 12; cut b; update b red mesh=false; update b red routed=true; wait 2; update a red policy=deny',
  'an update by a slow clock replaces the value that its host knew':
    'cluster 1 a b; create a red; wait 12; update a red policy=labels; wait 12; clock b -300; update b red policy=deny',
  'a newcomer keeps the rules that arrive while its command waits':
    'cluster 295418302 a b c; create c red policy=labels; rules c red 80; join a d; wait 72; retire d a; reset b; confine b red 3',
  'a repeated removal frees the addresses that a restored host had taken over':
    'cluster 313872790 a b; create a red; backup b; wait 12; retire b a; join b f; restore b; join f h; wait 72; uproot b f',
  'the members call a host whose revocation was undone, although it knows none of their keys':
    'cluster 318276715 a b c; create b red policy=labels; backup a; reinstall c; join b d; wait 72; retire d b; slip c a 40; restore a; purge a red',
  'a demoted egress host keeps a mesh port closed while its own network conflicts with the served one':
    'cluster 295418315 a b; cut b; create a blue; run a blue box10; create b blue; publish a blue 13; demote b a red; heal; divert b blue a; create b blue; wait 72; grant b a blue & grant b a green',
  'a host is not reset while the issuer lacks the twin that its container uses':
    'cluster 313872883 a b; cut b; create a blue; run a blue box3; create b blue; run b blue box4 10; leave b; heal; rejoin b a; reset b',
  'a network gets addresses although its creator had not yet learnt that its revocation was undone':
    'cluster 1 a b c; kill c; slip b a 1; create a green; run a green box1',
  'an outbound list keeps the mode deny that arrives while its command waits':
    'cluster 1 a b c w; create a red; run w red box1; cut a; update a red policy=deny; expel a w; wait 15; heal; replace w; confine c red 13',
  'a mesh port stays with its network when merged twins separate again':
    'cluster 1 a b p; cut b; create a blue; create b blue mesh=true; promote a p; heal; wait 10; cut p; update p blue mesh=true; run p blue box1; publish p blue 10; update b blue mesh=false',
  'a removed ephemeral host restarts just after it has stored an outbound list':
    'cluster 341895543 a w; create w red host-gateway=false; rules w red 80; run a red box1; expel a w; confine w red 6',
  'an update says that it has stored its list, although the network was removed during its wait':
    'cluster 909344563 a b c e; create e red; run c red box1; cut e; rules e red 8; confine c red 9; purge c red; create c red; heal; confine e red 12',
  'a newcomer calls its issuer again after a revocation that came before their first gossip':
    'cluster 1 a; join a f; slip f a 1',
  'a newcomer that has restarted shows its admission after a partition in which its issuer was restored':
    'cluster 536230269 a b c w write=50; clock w 157680000; create c red policy=labels; wait 1; backup a; run a red box1; replace w; cut b; create w blue; run w blue box9; create b blue; run b blue box10; backup b; join b f; crash 99 run f red box11; restore b; run b green box12; wait 3',
  'an operator repeats a removal that was on its way when the key of its author was forgotten':
    'cluster 386295991 a b c e delay=80; reinstall e; wait 72; reclaim c a; forget e c',
  'an expelled host removes a network just before it joins again':
    'cluster 1356254277 a b c w write=50; create c red; wait 1; backup a; run a red box1; run w red box2; backup c; run c red box3; run c red box4; backup b; run b red box5; cut w c; apply w red guard=strict rule=6 port=7 prune; rules b red 8; expel b w; leave c; wait 15; heal; rejoin c w; divert w red b; purge w red',
  'a restored host repeats the revocations of a host that it has demoted, although the date of their witness jumps back':
    'cluster 1356254216 a b c delay=80; clock b 5184000; create b red; wait 1; backup c; restart b; clock b -157680000; wait 15; purge c red; wait 72; checkpoint a; demote c a blue,red; restore c',
};

for (const [title, history] of Object.entries(HISTORIES))
  await t.test(title, async (test) => test.error(await runHistory(history, { programOf })));

await t.test(
  'of four hosts, the one without a range may refuse a container while it is alone',
  async (test) => {
    const lines: string[] = [];
    const history =
      'cluster 1 a b c e; create a red; wait 12; cut b; cut c; cut e; wait 110; run b red box1; run c red box2; run e red box3';
    test.error(await runHistory(history, { programOf, trace: (line) => lines.push(line) }));
    test.equal(lines.filter((line) => line.includes('no address for network')).length, 1);
  },
);

const CONFLICTS = [
  {
    role: 'a container',
    user: 'b',
    history:
      'cluster 1 a b; cut a; create a blue; run a blue box1; create b blue policy=labels; run b blue box2; heal; wait 12; publish a blue 80',
    what: /still uses the conflicting network/,
  },
  {
    role: 'the egress',
    user: 'c',
    history:
      'cluster 1 a b c; cut a; create a blue; run a blue box1; create b blue policy=labels; divert b blue b; wait 12; run c blue box2; heal; wait 72; publish a blue 80',
    what: /is an egress host of the conflicting network/,
  },
];

for (const { role, user, history, what } of CONFLICTS)
  await t.test(
    `a host with ${role} of a conflicting network explains its closed mesh port, and the fix opens it`,
    async (test) => {
      const failure = await runHistory(history, {
        programOf,
        async inspect(world, step) {
          const b = world.host('b')!;
          const findings = await world.read(b, ({ features }) => features.findings());
          test.match(
            findings!.find((each) => each.what.startsWith('mesh ports')),
            { what, cure: /^Stop the containers/ },
          );
          await step(`down ${user} blue`);
          await step('wait 12');
          test.equal(b.daemon!.ports.meshNetworkOf({ protocol: 'tcp', port: meshPortOf('blue') }), 'blue');
        },
      });
      test.error(failure);
    },
  );

await t.test('a newcomer has the removals of networks before its first gossip', async (test) => {
  const failure = await runHistory('cluster 1 a; create a red policy=deny; rm a red', {
    programOf,
    async inspect(world, step) {
      const [removed = ''] = world.networks.keys();
      for (const each of ['join a d', 'cut d', 'restart d', 'create d red']) await step(each);
      const { definitions } = world.host('d')!.daemon!.networks.open;
      test.ok(definitions.isGone(removed), 'an outdated host cannot give it the removed network');
      test.equal(optionsIn(definitions.find('red')!)['policy'], 'deny', 'a new network inherits the policy');
    },
  });
  test.error(failure);
});

await t.test('the text of a generated history repeats its trace', async (test) => {
  const [generated, repeated]: [string[], string[]] = [[], []];
  const traceTo = (lines: string[]) => (line: string) => lines.push(line.replaceAll(/history-\w+/g, ''));
  const { history } = await runSeed(8, { programOf, trace: traceTo(generated) });
  await runHistory(history, { programOf, trace: traceTo(repeated) });
  test.ok(generated.length > 50);
  test.strictSame(repeated, generated);
});

await t.test('a failure shrinks to the steps and hosts that cause it', async (test) => {
  const history = 'cluster 1 a b; create a red; explode a; restart a';
  const failure = await runHistory(history, { programOf });
  test.equal((await shrink(history, failure!, { programOf }))[0], 'cluster 1 a; explode a');
});

await t.test('a campaign fails for each verb that never succeeds', async (test) => {
  const failures: string[] = [];
  await runSeeds(1, 0, { programOf, shrinks: false, onFailure: (text) => failures.push(text) });
  test.ok(failures.includes('The step "retire" was drawn 0 times, and never succeeded.'));
});

// These seeds deal each move of the generator. Ten others may lack one.
campaign(1, 10, program);
