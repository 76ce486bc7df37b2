/** `overlayd deploy` parts no service from its volumes, unless the user forces it. */
import tap from 'tap';
import { printed } from '../netns/support/commands/compose-shell.ts';
import { DeployBed, deployTest } from './deploy-bed.ts';
import { DeployedProject, checkedBy, server } from './deploy-project.ts';
import { untilDown } from './driver-hosts.ts';
import { IMAGE } from './engine.ts';

tap.setTimeout(1_200_000);

const START_FIRST = { update_config: { order: 'start-first' } };
const TOP = { volumes: { data: {}, other: {} } };

deployTest('the data of a deployed service', async (t) => {
  const bed = await DeployBed.start(t, { hosts: 2 });
  const project = new DeployedProject(bed, 'shop');
  for (const engine of bed.hosts.engines) {
    await engine.docker('create', '--name', 'base', IMAGE);
    await engine.docker('commit', '-c', 'VOLUME /store', 'base', 'store');
  }
  const save = (db: object = {}, store: object = {}): void =>
    project.save(
      {
        db: server('db', ['a'], { volumes: ['data:/data'], deploy: START_FIRST, ...db }),
        store: server('store', ['a'], { image: 'store', ...store }),
      },
      TOP,
    );
  const rows = async (): Promise<string[]> => [
    await project.exec('db', 'busybox cat /data/row || true'),
    await project.exec('store', 'busybox cat /store/row || true'),
  ];
  const volumes = (host: string): Promise<string> => bed.engine(host).docker('volume', 'ls', '-q');

  // The project begins on one host, on Docker's bridge.
  const onHost = new DeployedProject(bed, 'shop', { on: 'a' });
  save();
  onHost.shell.save('compose.yaml', project.shell.read('compose.yaml'));
  await onHost.shell.must('docker compose up -d');
  await project.exec('db', 'echo named >/data/row');
  await project.exec('store', 'echo anonymous >/store/row');
  const volumesOfA = await volumes('a');

  await t.test('the change to the cluster is in place, and keeps the volumes', async (sub) => {
    sub.strictSame(await project.deploy(), ['create shop', 'recreate db a', 'recreate store a']);
    sub.equal(await project.exec('db', 'wget -Y off -qO- http://store/'), 'store');
    sub.strictSame(await rows(), ['named', 'anonymous']);
  });

  await t.test('a move, a copy and another mount are refused', async (sub) => {
    const before = await project.containers();
    const cases = [
      [{ 'x-hosts': ['b'] }, {}, /"db" stores data .* would stay behind on a/],
      [{ 'x-hosts': ['a', 'b'] }, {}, /a copy on b would start without the data on a/],
      [{}, { 'x-hosts': ['b'] }, /"store" stores data \(its image's volume at \/store\)/],
      [{ volumes: ['other:/data'] }, {}, /no longer have the volume shop_data at \/data/],
      [{ volumes: [] }, {}, /no longer have the volume shop_data/],
      [{}, { volumes: ['other:/store'] }, /no longer have the volume \w+ at \/store/],
    ] as const;
    for (const [db, store, stderr] of cases) {
      save(db, store);
      sub.match(await project.attempt(), { status: 1, stderr });
    }
    sub.strictSame(await project.containers(), before);
  });

  await t.test('a forced move that fails starts the old container again', async (sub) => {
    save({ 'x-hosts': ['b'], healthcheck: checkedBy('exit 1') });
    sub.match(await project.attempt('--force db'), { status: 1, stderr: 'The service runs on a again.' });
    sub.equal(await project.places('db'), 'a running');
    await bed.engine('b').docker('volume', 'rm', 'shop_data');
  });

  await t.test('a volume without a container counts', async (sub) => {
    await bed.engine('a').docker('rm', '-f', (await project.containers('db'))[0]!.id);
    save({ 'x-hosts': ['b'] });
    sub.match(await project.attempt('db'), { status: 1, stderr: /would stay behind on a/ });
    save();
    sub.strictSame(await project.deploy('db'), ['create db a']);
  });

  await t.test('a host that cannot be asked may have the data', async (sub) => {
    for (const { id } of await project.containers()) await bed.engine('a').docker('stop', id);
    save({ 'x-hosts': ['b'] }, { 'x-hosts': ['b'] });
    await bed.stopSshd('a');
    sub.match(await project.attempt(), { status: 1, stderr: /may be on a\. Host a cannot be asked/ });
    await bed.startSshd('a');

    await bed.hosts.killDaemon(0);
    await untilDown(bed.hosts.daemon(1), bed.hosts.host(0));
    const { stderr } = await project.attempt();
    sub.match(stderr, /may be on a\. Host a cannot be asked: it is down/);
    sub.equal(await project.places('db'), 'a exited');

    const forced = printed(stderr, /with "(--force db)"/);
    sub.strictSame(await project.deploy(forced), ['create db b']);
    await bed.hosts.restartDaemon(0);
    sub.strictSame(await project.deploy(forced), ['remove db a']);
    sub.equal(await volumes('a'), volumesOfA, 'no volume was deleted');
  });
});
