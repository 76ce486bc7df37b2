/** New networks are encrypted, stored ones keep their setting, and no route is cut unnoticed. */
import t from 'tap';
import type { Test } from 'tap';
import { networksApi } from '../../agent/overlay/networks/commands/api.ts';
import type { NetworkSpec } from '../../agent/overlay/networks/interface.ts';
import { commandsIn } from '../../agent/platform/base/printed-commands.ts';
import { FileUser } from './cluster-file.ts';
import type { Host } from './host.ts';
import { Operator } from './operator.ts';
import type { Access } from './operator.ts';
import { shellOn } from './shell.ts';

const DOCKER = { 'overlayd.docker': 'true' };
const ROUTED = { 'overlayd.routed': 'true' };
const MATCHES = { status: 0, stdout: 'The cluster matches the file.\n' };

async function start(test: Test, access?: Access, environment: Record<string, string> = {}) {
  const user = new Operator(test, access);
  const environmentOf = user.environmentOf.bind(user);
  user.environmentOf = (via) => ({ ...environmentOf(via), ...(via === undefined && environment) });
  const a = await user.add('a');
  const b = await user.add('b', a);
  const networks = await shellOn(test, user, a);

  return {
    user,
    a,
    b,
    networks,
    file: new FileUser(user, a),
    /** Types the first command of a message. */
    follow: (text: string) => networks(commandsIn(text)[0]!.command.replace('overlayd networks ', '')),
    show: (name: string) => user.ask(a, networksApi.show, undefined, name),
    /** Sends the request as a container runtime's driver does. */
    request: async (host: Host, spec: NetworkSpec) => {
      await user.wait(3);
      return user.on(host, (daemon) => daemon.networks.open.local.create(spec));
    },
  };
}

for (const [cluster, access, environment, isEncrypted] of [
  ['a closed cluster', 'closed', {}, true],
  ['a keyring cluster', 'keyring', {}, true],
  ['a cluster with --unencrypted', 'closed', { OVERLAYD_ENCRYPTED: 'false' }, false],
  ['an open cluster', 'open', {}, false],
] as const)
  await t.test(`every request gets the default of ${cluster}`, async (test) => {
    const { user, a, b, networks, file, show, request } = await start(test, access, environment);
    await networks('create typed');
    await file.apply('networks: { filed: {}, filed-plain: { encrypted: false } }');
    await networks('create plain --opt encrypted=false');
    await networks('create labelled --label overlayd.encrypted=false');

    test.has(await request(b, { name: 'docker', labels: DOCKER }), { encrypted: isEncrypted });
    for (const name of ['typed', 'filed']) test.has(await show(name), { encrypted: isEncrypted }, name);
    for (const name of ['filed-plain', 'plain', 'labelled']) {
      test.has(await show(name), { encrypted: false }, name);
      test.has(await request(b, { name }), { encrypted: false }, 'a request without the option accepts it');
    }
    test.notMatch(await user.doctor(a), /network "(?!overlay")/);
  });

await t.test('a successor keeps encryption, unless its request turns that off', async (test) => {
  const { user, a, b, networks, file, request } = await start(test, 'closed', {
    OVERLAYD_ENCRYPTED: 'false',
  });
  await networks('create red --encrypted');
  test.match(await file.apply('networks: { red: }', '--prune', '--dry-run'), MATCHES);

  await networks('rm red');
  test.has(await request(b, { name: 'red', labels: DOCKER }), { encrypted: true });
  test.match(await user.doctor(b), 'info: network "red" has kept the encryption');
  await user.ask(b, networksApi.update, { encrypted: true }, 'red');
  test.notMatch(await user.doctor(b), 'has kept');

  await user.ask(b, networksApi.remove, undefined, 'red');
  const copy = { name: 'red', encrypted: false, mtu: 1450, isRestored: true };
  test.has(await request(a, copy), { encrypted: true, mtu: 1418 }, "a runtime's outdated copy");

  await networks('rm red');
  test.match(await networks('create red --opt encrypted=false'), { stderr: /"red" is not encrypted, but/ });
  await networks('rm red');
  test.has(await request(a, copy), { encrypted: false, mtu: 1450 }, 'a copy of the last network');

  await networks('update red --confirm');
  await networks('rm red');
  test.has(await request(b, { name: 'red' }), { encrypted: false }, 'a confirmation ends the inheritance');
});

await t.test('Docker recreates an unencrypted network as it was', async (test) => {
  const { user, a, b, networks, follow, request } = await start(test);
  const labels = { ...DOCKER, ...ROUTED };
  const up = (host: Host, name: string) => request(host, { name, mtu: 1450, labels });
  const down = async (name: string): Promise<void> => {
    await user.wait(3);
    test.match(await networks(`rm ${name}`), { status: 0 });
  };
  // An earlier release has created these two without a word about encryption.
  for (const name of ['front', 'back']) await request(a, { name, encrypted: false, labels });

  for (const host of [a, b]) {
    await down('front');
    test.has(await up(host, 'front'), { encrypted: false, mtu: 1450, labels: ROUTED });
  }
  test.match(await user.doctor(b), 'info: network "front" is unencrypted, like the removed network');

  await down('back');
  await networks('create back');
  test.has(await user.ask(a, networksApi.show, undefined, 'back'), { encrypted: true }, 'a command does not');

  test.match(await follow(await user.doctor(b)), { status: 0 });
  await down('front');
  test.has(await up(b, 'front'), { encrypted: true, mtu: 1418 });
  test.notMatch(await user.doctor(b), '"front"', 'the default needs no note');

  const optedOut = { ...DOCKER, 'overlayd.encrypted': 'false' };
  await request(a, { name: 'fast', encrypted: false, labels: optedOut });
  await down('fast');
  test.has(await request(b, { name: 'fast', labels: DOCKER }), { encrypted: true }, 'a deleted opt-out');
});

await t.test('encryption lowers a requested MTU, and the request stays valid', async (test) => {
  const { user, b, networks, file, show, request } = await start(test);
  const lowered = /has the MTU 1418 instead of 1450/;
  for (const flags of ['', ' --encrypted'])
    test.match(await networks(`create red --mtu 1450${flags}`), {
      status: 0,
      stdout: /MTU 1418/,
      stderr: lowered,
    });
  test.has(await request(b, { name: 'red', mtu: 1450 }), { mtu: 1418 });
  test.match(await networks('create red --mtu 1400'), { status: 1, stderr: /mtu is 1418, not 1400/ });
  test.match(await networks('create wide --mtu 1451'), { status: 2, stderr: /the maximum is 1450/ });

  await request(b, { name: 'docker', mtu: 1450 });
  test.match(user.log, 'b: network "docker" has the MTU 1418 instead of 1450');

  await networks('create old --mtu 1450 --opt encrypted=false');
  for (const network of ['new: { mtu: 1450 }', 'old: { mtu: 1450, encrypted: true }']) {
    const text = `networks: { ${network} }`;
    test.match(await file.apply(text), { status: 0, stderr: lowered }, network);
    file.writes = 0;
    test.match(await file.apply(text), { status: 0, stderr: lowered });
    test.equal(file.writes, 0);
  }
  test.has(await show('old'), { encrypted: true, mtu: 1418 });
  test.match(await file.apply(await file.export(), '--prune'), { ...MATCHES, stderr: /^$/ });
});

await t.test('no command splits the routed networks, and its advice encrypts them together', async (test) => {
  const { user, a, networks, follow, show } = await start(test);
  for (const name of ['red', 'blue']) await networks(`create ${name} --routed --opt encrypted=false`);
  await networks('create green');

  const advice = '"overlayd networks update blue red --encrypted"';
  const refused = ['create new --routed', 'create new --routed --encrypted', 'update green --opt routed'];
  for (const line of [...refused, 'update red --encrypted --policy deny']) {
    const { status, stderr } = await networks(line);
    test.equal(status, 1, line);
    test.match(stderr.replaceAll(/\s+/g, ' '), /no route to the unencrypted routed networks blue/);
    test.match(stderr, advice);
  }
  test.match(await networks('update red blue missing --encrypted'), { status: 5 });
  await networks('create closed --internal');
  test.match(await networks('update red closed --opt mesh'), { stderr: /"closed" is internal/ });
  test.has(await show('red'), { encrypted: false, policy: 'off', mesh: false }, 'a refusal changes nothing');

  test.match(await follow(advice), {
    status: 0,
    stdout: /^network blue: .*routed=true.*encrypted=true\nnetwork red: .*routed=true.*encrypted=true\n$/,
  });
  for (const line of refused) test.match(await networks(line), { status: 0 }, line);

  test.match(await networks('create plain --routed --opt encrypted=false'), {
    status: 1,
    stderr: /would be unencrypted[^]*encrypted=true/,
  });
  await networks('create plain --opt encrypted=false');
  const { stderr } = await networks('update plain --opt routed');
  test.match(await follow(stderr), { status: 0, stdout: /^network plain: / });
  test.match(await networks('update plain --opt routed'), { status: 0 });
  test.notMatch(await user.doctor(a), 'no route');
});

await t.test('a file encrypts the routed networks in the run that adds another', async (test) => {
  const { networks, file, show } = await start(test);
  await networks('create red --routed --opt encrypted=false');
  const blue = 'blue: { options: { routed: true } }';

  const { status, stderr } = await file.apply(`networks: { ${blue} }`);
  test.equal(status, 2);
  const [, name, encrypted, options] = /give (\w+) both "(.*?)" and "(.*?)"/.exec(
    stderr.replaceAll(/\s+/g, ' '),
  )!;
  test.match(await file.apply(`networks: { ${blue}, ${name}: { ${encrypted}, ${options} } }`), { status: 0 });
  for (const each of ['red', 'blue']) test.has(await show(each), { encrypted: true, routed: true });
});

await t.test('a split that a partition has made is reported, and survives down and up', async (test) => {
  const { user, a, b, networks, follow, request } = await start(test);
  const labels = { ...DOCKER, ...ROUTED };
  user.cut(b);
  await request(a, { name: 'red', labels });
  await request(b, { name: 'blue', encrypted: false, labels });
  user.cut();
  await user.wait(70);

  for (const [name, encrypted] of [
    ['red', true],
    ['blue', false],
  ] as const) {
    test.match(await networks(`rm ${name}`), { status: 0 });
    test.has(await request(b, { name, labels }), { encrypted });
    await user.wait(3);
  }

  const [finding] = /warn: the encrypted routed networks red have no route to .* blue\..*/.exec(
    await user.doctor(a),
  )!;
  test.match(await follow(finding), { status: 0 });
  test.notMatch(await user.doctor(a), 'no route');
});
