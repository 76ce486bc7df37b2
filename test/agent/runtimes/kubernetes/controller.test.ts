import tap from 'tap';
import { fail } from './fake-api-server.ts';
import { Model } from './model.ts';
import type { ModelHost } from './model.ts';
import { nodeObject, putSecret } from './objects.ts';

tap.setTimeout(600_000);

const DAY_MS = 86_400_000;

const namesOf = (host: ModelHost): string[] => [...host.members().keys()].sort();
const entriesOf = (model: Model): string[] => Object.keys(model.secret()).sort();
const patchesOf = ({ server }: Model): number =>
  server.requests.filter(({ verb }) => verb === 'patch').length;

function openTokens(host: ModelHost): string[] {
  return [...host.ledger!.invitations.keys()].filter((id) => host.invitation(id)!.state === 'open');
}

void tap.test('Nodes that start at once form one cluster, and then write nothing', async (t) => {
  const model = await Model.open(t);
  const hosts = ['a', 'b', 'c', 'd'].map((name) => model.addNode(name));
  await model.run(40);
  t.equal(model.founders.length, 1);
  t.same(namesOf(hosts[3]!), ['a', 'b', 'c', 'd']);
  t.same(entriesOf(model), ['node.a', 'node.b', 'node.c', 'node.d', 'token']);
  t.ok(hosts[3]!.ledger!.hasPods);
  t.same(openTokens(hosts[0]!), [model.tokenId()]);
  t.equal(hosts[0]!.invitation(model.tokenId())!.issuers.length, 3);
  for (const { controller } of hosts) t.match(controller, { keeperName: 'a', obstacle: undefined });
  const patches = patchesOf(model);
  await model.run(300);
  t.equal(patchesOf(model), patches);
});

void tap.test(
  'another Node replaces a founder that writes no token, and the founder gives way',
  async (t) => {
    const model = await Model.open(t);
    const slow = model.addNode('a');
    while (slow.ledger === undefined) await model.run(1);
    slow.isUp = false;
    const other = model.addNode('b');
    await model.run(110);
    t.same(model.founders, ['a']);
    t.match(other.controller!.obstacle, { what: 'Node "a" is creating the cluster' });
    await model.run(20);
    t.same(model.founders, ['a', 'b']);
    slow.isUp = true;
    await model.run(10);
    t.same(namesOf(slow), ['a', 'b']);
  },
);

void tap.test(
  'the keeper renews the token daily, after its expiry, and when its issuers are down',
  async (t) => {
    const model = await Model.open(t);
    const [a, b, c, d] = await model.form('a', 'b', 'c', 'd');
    const first = model.tokenId();
    model.now += DAY_MS - 60_000;
    await model.run(2);
    t.equal(model.tokenId(), first);
    model.now += 60_000;
    await model.run(2);
    t.not(model.tokenId(), first);
    t.same(openTokens(a), [model.tokenId()]);

    const second = model.tokenId();
    b.isUp = false;
    await model.run(10);
    b.isUp = true;
    await model.run(30);
    t.equal(model.tokenId(), second, 'a restart of an issuer changes nothing');
    b.isUp = false;
    await model.run(20);
    t.same(a.invitation(model.tokenId())!.issuers, ['a', 'c', 'd']);

    for (const host of [a, c, d]) host.isUp = false;
    model.now += 8 * DAY_MS;
    const late = model.addNode('e');
    await model.run(300);
    t.match(late.controller!.obstacle, { what: /no host has accepted token/ });
    model.restart(b);
    await model.run(10);
    t.same(namesOf(late), ['a', 'b', 'c', 'd', 'e']);
    t.same(model.founders, ['a']);
  },
);

void tap.test('the keeper has the lowest key, whatever its name', async (t) => {
  const model = await Model.open(t);
  const [a, b] = await model.form('a', 'b');
  const c = model.addNode('c');
  c.key = '00';
  const keepers = async (): Promise<unknown> => {
    await model.run(10);
    return [a, b, c].flatMap(({ isUp, controller }) => (isUp ? controller!.keeperName : []));
  };
  t.same(await keepers(), ['c', 'c', 'c']);
  b.isUp = false;
  t.same(await keepers(), ['c', 'c']);
});

void tap.test('a new Node reports a missing right in every step', async (t) => {
  const model = await Model.open(t);
  model.server.forbidden.add('patch secrets');
  const { controller } = model.addNode('a');
  const reports = new Set<string | undefined>();
  for (let second = 0; second < 60; second++) {
    await model.run(1);
    reports.add(controller!.failure.error?.message);
  }
  t.same([...reports], ['the service account of overlayd lacks the RBAC right to patch secrets']);
});

void tap.test('a refused write is reported, and creates no further tokens', async (t) => {
  const model = await Model.open(t);
  const [a] = await model.form('a');
  model.server.forbidden.add('patch secrets');
  model.now += 2 * DAY_MS;
  await model.run(100);
  t.match(a.controller!.failure.error, { message: 'lacks the RBAC right to patch secrets' });
  t.equal(openTokens(a).length, 2);
  model.server.forbidden.clear();
  await model.run(10);
  t.equal(a.controller!.failure.error, undefined);
  t.same(openTokens(a), [model.tokenId()]);
});

void tap.test('a host is removed only when its Node is deleted and it is down', async (t) => {
  const model = await Model.open(t);
  const [a, b, c] = await model.form('a', 'b', 'c');
  model.deleteNode('a');
  c.isUp = false;
  await model.run(100);
  t.same(model.removed, []);
  t.match(a.controller!.obstacle, { what: 'Kubernetes has no Node named "a"' });
  const known = model.tokenId();
  a.isUp = false;
  await model.run(9);
  t.same(model.removed, []);
  await model.run(4);
  t.same(model.removed, ['a']);
  t.same(entriesOf(model), ['node.b', 'node.c', 'token']);
  t.not(model.tokenId(), known);
  t.same(openTokens(b), [model.tokenId()]);
});

void tap.test(
  'with many stored invitations, the token is replaced by time and not for each removal',
  async (t) => {
    const model = await Model.open(t);
    const [a, , , d] = await model.form('a', 'b', 'c', 'd');
    const first = model.tokenId();
    for (let i = 0; i < 2_048; i++)
      a.ledger!.invitations.set(`${i}`, { ...a.invitation(first)!, state: 'cancelled' });
    d.isUp = false;
    model.deleteNode('d');
    await model.run(15);
    t.same([model.removed, model.tokenId()], [['d'], first]);
    model.now += 15 * 60_000;
    await model.run(3);
    t.not(model.tokenId(), first);
    t.same(openTokens(a), [model.tokenId()]);
  },
);

void tap.test('an API server that is down, fails or contradicts itself removes no host', async (t) => {
  const model = await Model.open(t);
  const [a, b] = await model.form('a', 'b');
  b.isUp = false;
  model.deleteNode('b');
  await model.run(5);
  await model.setApiUp(false);
  await model.run(600);
  model.restart(a);
  await model.run(600);
  await model.setApiUp(true);
  for (const status of [403, 404, 500]) {
    model.server.intercept = ({ verb }, response) => verb === 'get' && (fail(response, status), true);
    await model.run(20);
    t.match(a.controller!.failure.error, { status });
  }
  model.server.intercept = ({ verb }, response) =>
    verb === 'get' && Boolean(response.end(JSON.stringify(nodeObject('b'))));
  await model.run(20);
  t.same(model.removed, []);
  model.server.intercept = undefined;
  await model.run(2);
  t.same(model.removed, ['b']);
});

void tap.test('a Docker host is never removed, not even for a Node with its name', async (t) => {
  const model = await Model.open(t);
  const [a] = await model.form('a');
  const docker = model.addHost('docker');
  docker.join(model.secret()['token']!);
  await model.run(2);
  docker.isUp = false;
  const namesake = model.addNode('docker');
  await model.run(200);
  t.match(namesake.controller!.obstacle, {
    what: /already has a host named "docker"/,
    fix: /peers rm docker/,
  });
  namesake.isUp = false;
  model.deleteNode('docker');
  await model.run(30);
  t.same(namesOf(a), ['a', 'docker']);
  t.same(entriesOf(model), ['node.a', 'token']);
});

void tap.test('a re-imaged founder replaces its earlier host once that is down', async (t) => {
  const model = await Model.open(t);
  const [old, b] = await model.form('a', 'b');
  const reimaged = model.addNode('a');
  await model.run(100);
  t.same(model.removed, []);
  old.isUp = false;
  await model.run(50);
  t.equal(b.members().get('a')?.key, reimaged.key);
  t.same([model.removed, model.founders], [['a'], ['a']]);
  t.same(entriesOf(model), ['node.a', 'node.b', 'token']);
});

void tap.test('a Node that was wiped before a new installation replaces its earlier host', async (t) => {
  const model = await Model.open(t);
  const [old, b] = await model.form('a', 'b');
  old.isUp = false;
  putSecret(model.server, {});
  model.restart(b);
  await model.run(30);
  model.restart(b);
  const wiped = model.addNode('a');
  await model.run(50);
  t.equal(b.members().get('a')?.key, wiped.key);
  t.same([model.removed, model.founders], [['a'], ['a']]);
  t.same(entriesOf(model), ['node.a', 'node.b', 'token']);
});

void tap.test('a new installation removes no host that is not a Node', async (t) => {
  const model = await Model.open(t);
  const [a, former, replaced] = await model.form('a', 'former', 'replaced');
  former.isUp = replaced.isUp = a.isUp = false;
  model.deleteNode('former');
  a.remove('replaced');
  const docker = model.addHost('replaced');
  a.ledger!.keys.set(docker.name, docker.key);
  docker.isUp = false;
  putSecret(model.server, {});
  model.restart(a);
  const namesake = model.addNode('replaced');
  await model.run(100);
  t.same(namesOf(a), ['a', 'former', 'replaced']);
  t.equal(a.members().get('replaced')?.key, docker.key);
  t.match(namesake.controller!.obstacle, { fix: /peers rm replaced/ });
});

void tap.test('a removed Node that returns leaves the token alone, and joins with a new key', async (t) => {
  const model = await Model.open(t);
  const [a, b] = await model.form('a', 'b');
  const { key } = a;
  a.cutOff();
  a.isUp = false;
  model.deleteNode('a');
  await model.run(25);
  t.same(model.removed, ['a']);
  const token = model.tokenId();
  model.putNode('a');
  model.isolated.add(model.restart(a));
  await model.run(200);
  t.equal(model.tokenId(), token);
  model.isolated.clear();
  await model.run(30);
  t.not(a.key, key);
  t.equal(b.members().get('a')?.key, a.key);
});

void tap.test('members refill an emptied Secret before a new Node founds', async (t) => {
  const model = await Model.open(t);
  const [a, b, c] = await model.form('a', 'b', 'c');
  for (const host of [a, b, c]) host.isUp = false;
  putSecret(model.server, {});
  const late = model.addNode('d');
  await model.run(20);
  a.isUp = b.isUp = true;
  await model.run(40);
  t.same(model.founders, ['a']);
  t.same(namesOf(late), ['a', 'b', 'c', 'd']);
  t.same(entriesOf(model), ['node.a', 'node.b', 'node.c', 'node.d', 'token']);
  t.same(openTokens(a), [model.tokenId()]);
});

void tap.test('new Nodes found again only when no listed Node is left', async (t) => {
  const model = await Model.open(t);
  const [a, b] = await model.form('a', 'b');
  a.isUp = b.isUp = false;
  const hosts = [model.addNode('a'), model.addNode('c')];
  await model.run(300);
  t.same(model.founders, ['a']);
  model.deleteNode('b');
  await model.run(80);
  t.equal(model.founders.length, 2);
  t.same(hosts.map(namesOf), [
    ['a', 'c'],
    ['a', 'c'],
  ]);
  t.same(entriesOf(model), ['node.a', 'node.c', 'token']);
});

void tap.test('Nodes wait for the cluster whose token the user has put into the Secret', async (t) => {
  const model = await Model.open(t);
  const existing = model.addHost('docker');
  await existing.found();
  const token = await existing.invite(3_600_000);
  putSecret(model.server, { token: token.slice(0, -5) });
  const a = model.addNode('a');
  await model.run(200);
  t.match(a.controller!.obstacle, { what: /the entry "token" in Secret kube-system\/overlayd is damaged/ });
  t.notMatch(a.controller!.obstacle!.what, token.slice(5, 30));
  putSecret(model.server, { token });
  existing.isUp = false;
  await model.run(200);
  existing.isUp = true;
  await model.run(10);
  t.same(model.founders, ['docker']);
  t.same(namesOf(a), ['a', 'docker']);
  t.ok(existing.ledger!.hasPods);
});

void tap.test('a member keeps its cluster if the Secret is missing or names another one', async (t) => {
  const model = await Model.open(t);
  const [a] = await model.form('a');
  const { ledger } = a;
  model.server.delete('secrets', 'kube-system/overlayd');
  await model.run(2);
  t.match(a.controller!.obstacle, { what: 'Secret kube-system/overlayd does not exist' });
  const other = model.addHost('docker');
  await other.found();
  const token = await other.invite(DAY_MS);
  putSecret(model.server, { token });
  await model.run(200);
  t.match(a.controller!.obstacle, { what: `is for cluster ${other.clusterId()}` });
  t.equal(a.ledger, ledger);
  t.same(model.secret(), { token });
});
