/** An ephemeral host returns after its removal, while it or the keeper runs release 0.4.0. */
import tap from 'tap';
import type { Test } from 'tap';
import type { Daemon } from '../../agent/demo/hosts.ts';
import { testbedProblem } from '../../agent/demo/testbed.ts';
import { interfacesOf } from '../netns/attached.ts';
import { finding } from '../netns/closed-hosts.ts';
import { EphemeralGroup, hasLosses, rejoins } from '../netns/ephemeral-group.ts';
import { rootTest } from '../netns/guard.ts';
import { reaches } from '../netns/kubernetes-nodes.ts';
import { invite } from '../netns/tokens.ts';
import { withSoak } from '../soak.ts';
import { buildProblem, buildRelease } from './build.ts';

tap.setTimeout(900_000);
// The scenarios mostly wait for the keeper.
tap.jobs = 2;

const RELEASE = 'a1cfed7';

async function olderKeeper(t: Test, program: string): Promise<void> {
  const group = await EphemeralGroup.open(t, {}, { program });
  const server = await group.attach(group.permanent);
  const first = await group.addVm();
  const [kept, reused] = [await group.attach(first), await group.attach(first, { name: 'reused' })];
  await first.stop();
  // With the default timeout, gossip has forgotten the VM by its removal. A restart has that effect too.
  await group.permanent.stop();
  group.permanent = await group.start(['--ephemeral-timeout', '10s'], {
    host: group.permanent.host,
    program,
  });
  await group.hasMembers([]);
  await group.ownAll([], 256n);
  await group.attach(group.permanent, { ips: [reused.ip] });

  const vm = await group.start([], { host: first.host });
  await hasLosses(vm, /container reused .* another container has its address/);
  await reaches(kept.namespace, server.ip);
  await rejoins(vm, () => group.permanent.client('peers', 'rm', 'h2'));
  t.same(interfacesOf(kept.namespace), [], 'the removal of the running host detaches its containers');
}

async function olderVm(t: Test, program: string): Promise<void> {
  const group = await EphemeralGroup.open(t);
  const server = await group.attach(group.permanent);
  const first = await group.addVm({ program });
  const lost = await group.attach(first);
  await first.stop();
  await group.hasMembers([]);
  const vm = await group.start([], { host: first.host, program });
  await group.hasMembers(['h2']);
  await vm.ready(1);
  t.same(interfacesOf(lost.namespace), [], 'the released host detaches its containers');
  await reaches((await group.attach(vm)).namespace, server.ip);
}

async function withoutMajority(t: Test, program: string): Promise<void> {
  const group = await EphemeralGroup.open(t);
  const addLaptop = async (): Promise<Daemon> =>
    group.start(['--join', (await invite(group.permanent)).token]);
  const laptops = [await addLaptop(), await addLaptop()];
  const [older, current] = [await group.addVm({ program }), await group.addVm(), await group.addVm()];
  await group.permanent.ready(5);
  for (const daemon of [...laptops, older, current]) await daemon.stop();
  await group.hasMembers(['h2', 'h3', 'h4', 'h6']);
  t.ok(await finding(group.permanent, /waiting: h4.* 0\.4\.0 .* no majority/));
}

const SCENARIOS = withSoak(
  [
    ['a host that a keeper of 0.4.0 has removed keeps its containers', olderKeeper],
    ['a host of 0.4.0 joins again after a current keeper has removed it', olderVm],
  ],
  [['a keeper without a majority removes current hosts, but none of 0.4.0', withoutMajority]],
);
for (const [title, scenario] of SCENARIOS)
  rootTest(title, testbedProblem()?.message ?? buildProblem(RELEASE), (t) =>
    scenario(t, buildRelease(RELEASE)),
  );
