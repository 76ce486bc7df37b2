/** A change between `overlayd deploy` and `overlayd compose` recreates no container. */
import tap from 'tap';
import type { Test } from 'tap';
import { COMPOSE_2, NEWEST_COMPOSE } from '../netns/support/commands/compose-shell.ts';
import { DeployBed, deployTest } from './deploy-bed.ts';
import { DeployedProject, server } from './deploy-project.ts';

tap.setTimeout(1_200_000);

/** The project has each setting whose hash Compose computes in its own way. */
async function checkSharedOverride(t: Test, bed: DeployBed, compose: string, name: string): Promise<void> {
  const services = (version: string): object => ({
    db: server('db', ['a'], { volumes: ['/data'], environment: { VERSION: version } }),
    side: server('side', ['a'], {
      command: ['sleep', '9999'],
      network_mode: 'service:db',
      volumes_from: ['db'],
    }),
    api: server(version, ['a'], { depends_on: ['db'], env_file: 'api.env', configs: ['text'] }),
    web: server(version, ['a', 'b'], { depends_on: { api: { condition: 'service_started' } } }),
  });
  const projects = ['laptop', 'a', 'b'].map((on) => new DeployedProject(bed, name, { on, compose }));
  const [outside, ...onHosts] = projects as [DeployedProject, DeployedProject, DeployedProject];
  const save = (version: string): void => {
    for (const project of projects) {
      project.save(services(version), { configs: { text: { content: 'text' } } });
      project.shell.save('api.env', "PRICE='5$'\n");
    }
  };
  const up = async (): Promise<void> => {
    for (const { shell } of onHosts) await shell.must('overlayd compose && docker compose up -d --wait');
  };

  save('v1');
  await bed.hosts.createNetwork(name);
  await up();
  t.strictSame(await outside.deploy(), [], 'from overlayd compose to deploy');

  save('v2');
  t.strictSame(await onHosts[0].deploy(), [
    'recreate db a',
    'replace api a',
    'recreate side a',
    'replace web a',
    'replace web b',
  ]);
  const deployed = await outside.containers();
  t.strictSame(await outside.deploy(), []);
  await up();
  t.strictSame(await outside.containers(), deployed, 'from deploy to overlayd compose');
  await outside.remove();
}

deployTest('one override for both commands', async (t) => {
  const bed = await DeployBed.start(t, { hosts: 2 });
  await t.test('Compose 2', (sub) => checkSharedOverride(sub, bed, COMPOSE_2, 'two'));
  await t.test('the newest Compose', (sub) => checkSharedOverride(sub, bed, NEWEST_COMPOSE, 'newest'));
});
