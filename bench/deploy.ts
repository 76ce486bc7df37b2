/**
 * Compares `overlayd deploy` of an unchanged project with one `docker compose up` over SSH. Needs root,
 * Docker 25 or newer, and the programs that the tests in test/docker/deploy-*.test.ts fetch.
 *
 *   sudo npm run bench:deploy -- [--services 10,40] [--rounds N]
 *
 * The deployment spreads the services over three hosts, and Compose runs them all on one. Each service has a
 * health check and a mounted file. All hosts share this machine, so both figures include their CPU time.
 */
import { parseArgs } from 'node:util';
import Table from 'cli-table3';
import { DeployBed } from '../test/docker/deploy-bed.ts';
import type { DeployShell } from '../test/docker/deploy-bed.ts';
import { DeployedProject, server } from '../test/docker/deploy-project.ts';
import { median } from './harness/statistics.ts';

const HOSTS = ['a', 'b', 'c'];
const UP = 'DOCKER_HOST=ssh://a docker compose up -d';
const DEPLOY = 'overlayd deploy --yes';

const { values } = parseArgs({
  options: { services: { type: 'string', default: '10' }, rounds: { type: 'string', default: '7' } },
});
const table = new Table({
  head: ['Services', 'First deployment', 'Unchanged', 'Compose, unchanged', 'Ratio'],
  style: { head: [], border: [], compact: true },
});

{
  using cleanUp = new DisposableStack();
  const owner = { teardown: (step: () => void) => cleanUp.defer(step), passing: () => true };
  const bed = await DeployBed.start(owner, { hosts: HOSTS.length });
  for (const count of values.services.split(',').map(Number))
    table.push([count, ...(await measure(bed, count))]);
}
process.stdout.write(`${table.toString()}\n`);

async function measure(bed: DeployBed, count: number): Promise<string[]> {
  const spread = projectOf(bed, `spread${count}`, count, { volumes: ['./file:/file:ro'] });
  const plain = projectOf(bed, `plain${count}`, count, { volumes: ['/etc/hosts:/file:ro'] });
  const first = await seconds(spread, DEPLOY);
  // Compose logs in once for each concurrent request, and sshd refuses more than ten logins at a time.
  await plain.must(`COMPOSE_PARALLEL_LIMIT=4 ${UP} --wait`);

  const rounds: [number, number][] = [];
  while (rounds.length < Number(values.rounds))
    rounds.push([await seconds(spread, DEPLOY), await seconds(plain, UP)]);
  const [deploy, up] = [median(rounds.map(([each]) => each)), median(rounds.map(([, each]) => each))];
  return [...[first, deploy, up].map((each) => `${each.toFixed(2)} s`), (deploy / up).toFixed(1)];
}

function projectOf(bed: DeployBed, name: string, count: number, more: object): DeployShell {
  const project = new DeployedProject(bed, name);
  const healthcheck = {
    test: ['CMD', 'sleep', '0'],
    interval: '1h',
    start_period: '1m',
    start_interval: '1s',
  };
  const entries = Array.from({ length: count }, (_, index) => [
    `service${index}`,
    server(`${index}`, [HOSTS[index % HOSTS.length]!], { healthcheck, ...more }),
  ]);
  project.save(Object.fromEntries(entries));
  project.shell.save('file', 'text');
  return project.shell;
}

async function seconds(shell: DeployShell, line: string): Promise<number> {
  const startMs = performance.now();
  await shell.must(line);
  return (performance.now() - startMs) / 1_000;
}
