/** The advice when a reinstalled member has created a second cluster. The drills follow it. */
import t from 'tap';
import { clusterApi } from '../../agent/cluster/enrolment/api.ts';
import type { OverlaydError } from '../../agent/platform/base/errors.ts';
import type { Host } from './host.ts';
import { Operator } from './operator.ts';
import { join, start } from './steps.ts';

async function reinstall(operator: Operator, host: Host): Promise<void> {
  host.kill();
  await operator.wait(40);
  host.replaceDisk(false);
  await start(operator.world, host);
  await operator.wait(40);
}

/** The hint with which `host` refuses a token of `issuer`. */
async function refusal(operator: Operator, host: Host, issuer: Host): Promise<string | undefined> {
  const { token } = await operator.ask(issuer, clusterApi.invite, {});
  return operator.on(host, ({ cluster }) =>
    cluster.control.join(token).then(
      () => undefined,
      ({ hint }: OverlaydError) => hint,
    ),
  );
}

void t.test('the lone host is sent back, and the others stay', async (sub) => {
  const operator = new Operator(sub);
  const a = await operator.add('a');
  const b = await operator.add('b', a);
  sub.notMatch(await operator.doctor(a), /earlier cluster/, 'a cluster of two');

  await reinstall(operator, a);
  sub.match(await operator.doctor(a), /^warn: .* may belong to an earlier cluster.*invite --replace a"/m);
  sub.match(await refusal(operator, b, a), /^The token is from the address of the member a, .*--replace a"/);
  sub.match(await refusal(operator, a, b), /^To move this host to that cluster/);

  const elsewhere = await operator.add('c');
  sub.match(await refusal(operator, b, elsewhere), /^If the token is from a reinstalled member, keep this/);
});

void t.test('workers cannot admit their only administrator again', async (sub) => {
  const operator = new Operator(sub);
  const a = await operator.add('a');
  const worker = operator.machine('p');
  await join(operator.world, worker, (await operator.ask(a, clusterApi.invite, { worker: true })).token);
  await operator.wait(3);

  await reinstall(operator, a);
  sub.match(await refusal(operator, worker, a), /a was the only administrator, so restore its backup/);
});
