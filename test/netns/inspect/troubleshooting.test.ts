/**
 * Causes common mishaps on two hosts, and checks what `doctor` and `explain` say about them. That includes
 * the transcript of docs/guides/troubleshooting.md.
 */
import { until } from '../../../agent/clients/demo/process.ts';
import type { Background } from '../../../agent/clients/demo/process.ts';
import { connects, startAttachedHosts } from '../../drills/attached-hosts.ts';
import { Fix, isClean } from '../../drills/drill.ts';
import { TRANSCRIPTS } from '../../drills/mishap-transcripts.ts';
import { expectTranscript } from '../../drills/transcript.ts';
import { netnsTest } from '../support/guard.ts';
import { listen } from '../support/overlay/policy-bed.ts';

const WAIT_MS = 30_000;
/** Listens at its argument, in that address family only. Two waiting connections fill its queue. */
const SMALL_SERVER = `const options = { host: process.argv[1], port: 5432, backlog: 1, ipv6Only: true };
  require('net').createServer((socket) => socket.destroy()).listen(options, () => console.log('listening'));`;

async function listening(server: Background): Promise<Background> {
  await until('the server listens', WAIT_MS, () => server.log().includes('listening'));
  return server;
}

netnsTest('common mishaps with attached containers', ['nft', 'ping', 'script', 'ss'], async (t) => {
  const { testbed, a, b, outside } = await startAttachedHosts(t);
  await a.type('overlayd networks create blue --subnet 10.55.0.0/16; overlayd networks create red');
  const web = await a.attach('blue', 'web', '--ip', '10.55.0.2');
  const db = await b.attach('blue', 'db', '--ip', '10.55.0.3');
  await b.attach('red', 'ledger.shop');

  const serve = (address: string): Promise<Background> =>
    listening(db.place.spawn([process.execPath, '-e', SMALL_SERVER, address]));
  const works = (): Promise<boolean> => connects(web.place, db.ip, 5432);
  const fails = (): Promise<boolean> => until('connections fail', WAIT_MS, async () => !(await works()));
  const explained = (args: string, text: RegExp): Promise<Fix> =>
    until(`explain ${args} says ${text}`, WAIT_MS, async () => {
      const { stdout, stderr } = await a.attempt(`overlayd explain ${args}`);
      return text.test(stdout + stderr) && new Fix(stdout + stderr, a);
    });
  const isHealthy = async (): Promise<void> => {
    await until('the client connects', WAIT_MS, works);
    await explained('web db --port 5432', /\nThe packet arrives\.\n$/);
  };
  const unseen = new Set(Object.keys(TRANSCRIPTS));
  const shown = async (name: keyof typeof TRANSCRIPTS, at = a): Promise<Fix> => {
    unseen.delete(name);
    return new Fix(await expectTranscript(t, TRANSCRIPTS[name], [a, b]), at);
  };

  // The server is absent, listens at the wrong address, or is frozen.
  await explained('web db --port 5432', /No program in db listens on TCP port 5432/);
  let server = await serve('::');
  const rebind = (fix: Fix): Promise<void> =>
    fix.do(/Make the program listen on (\S+)\./, async ([, address]) => {
      await server.stop();
      server = await serve(address!);
      await isHealthy();
    });
  t.notOk(await works(), 'the server listens only on IPv6');
  await rebind(await explained('web db --port 5432', /only at :: \(IPv6 only\), not at 10\./));

  await server.stop();
  server = await serve('127.0.0.1');
  t.notOk(await works(), 'the server listens only on loopback');
  await rebind(await shown('loopbackServer'));

  process.kill(server.pid, 'SIGSTOP');
  await fails();
  const frozen = await explained('web db --port 5432', /2 are waiting, and further ones time out/);
  await explained('203.0.113.7 db --port 5432', /does not accept connections/);
  t.ok(await a.succeeds('overlayd explain web db --port 5432'), 'the exit code is still that of the packet');
  await frozen.do(/restart the container/, async () => {
    await server.stop('SIGKILL');
    server = await serve('0.0.0.0');
  });
  await isHealthy();

  // A name is misspelt.
  await shown('misspeltName');
  for (const [args, meant] of [
    ['webs db', 'web'],
    ['203.0.113.7 dbx', 'db'],
    ['web db.bleu', 'db.blue'],
    ['web h2x', 'h2'],
    ['web legder.shop', 'ledger.shop'],
    ['web ledger', 'ledger.shop'],
  ] as const)
    t.match(
      await a.attempt(`overlayd explain ${args}`),
      { status: 5, stderr: `(did you mean "${meant}"?)` },
      args,
    );
  t.notMatch((await a.attempt('overlayd explain web nothing')).stderr, /did you mean/);

  // The policy has no rule for the connection.
  await a.type('overlayd networks update blue --policy deny');
  await fails();
  const denied = await shown('deniedByPolicy');
  await denied.do(/Add "(\S+)" to --allow of db/, async ([, rule]) => {
    await db.detach();
    await b.attach('blue', 'db', '--ip', db.ip, '--allow', rule!);
  });
  await until('the rule allows the client', WAIT_MS, works);
  await a.type('overlayd networks update blue --policy off');
  await db.detach();
  await b.attach('blue', 'db', '--ip', db.ip);
  await isHealthy();

  // A program of a host has a mesh port.
  await listen(web.place, 80);
  const program = b.host.spawn([process.execPath, '-e', 'net.createServer((s) => s.destroy()).listen(8080)']);
  const isOpen = (): Promise<boolean> => connects(outside, b.host.ipv4, 8080);
  await until('the program listens', WAIT_MS, isOpen);
  await a.type('overlayd services publish web 8080:80');
  const taken = await shown('takenPort', b);
  await taken.do(/stop the program/, () => program.stop());
  await taken.type(/services claim/);
  await until('the mesh port is open', WAIT_MS, isOpen);

  // A security group blocks the data port, and the fast path's port with it.
  const drop = `ip daddr ${b.host.ipv4} udp dport { 4789, 4799 } drop`;
  const group = `table bridge cloud { chain forward { type filter hook forward priority 0; ${drop}; }; }`;
  await testbed.exec(['nft', group]);
  await fails();
  const blocked = await shown('blockedDataPort');
  await blocked.do(/Open UDP 4789 to /, () => testbed.exec(['nft', 'delete table bridge cloud']));
  await isHealthy();
  await isClean(a);

  // A host is down.
  await b.daemon.stop('SIGKILL');
  const down = await shown('hostDown');
  await down.do(/Start h2 and its overlayd service/, () => b.start());
  await isHealthy();

  // The path narrows. Only traffic makes the hosts probe it soon.
  testbed.ip('link', 'set', 'p2', 'mtu', '1400');
  const pings = web.place.spawn(['ping', '-s', '1400', db.ip]);
  await shown('narrowPath');
  await pings.stop();

  t.strictSame([...unseen], [], 'every transcript was compared');
});
