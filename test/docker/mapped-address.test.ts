/** The doctor names Docker's version exactly if a container's /etc/hosts has an IPv4-mapped address. */
import { dockerTerminal } from '../drills/docker-terminal.ts';
import { runDrill } from '../drills/drill.ts';
import { DriverHosts, dockerTest } from './driver-hosts.ts';

const DRIVER = 'docker network create -d overlayd';

dockerTest("a container's own host name", async (t) => {
  const hosts = await DriverHosts.start(t, { hosts: 1 });
  const engine = hosts.engine(0);
  const at = dockerTerminal(engine);
  /** Programs take the first line with their host name. */
  const isMapped = async (container: string): Promise<boolean> => {
    const lines = (await at.type(`docker exec ${container} busybox cat /etc/hosts`)).split('\n');
    return lines.find((line) => line.endsWith('\tnode'))!.startsWith('::ffff:');
  };
  const isNoted = async (): Promise<boolean> =>
    (await at.doctor()).some(({ check, severity }) => check === 'docker-version' && severity === 'info');

  await at.type(`${DRIVER} --subnet 10.62.0.0/24 local`);
  await engine.run('plain', 'local', { args: ['--hostname', 'node'] });
  t.equal(await isNoted(), await isMapped('plain'), "with Docker's own address allocation");

  await hosts.createNetwork('blue', ['--subnet', '10.61.0.0/24']);
  const { ipv4 } = await engine.run('db', 'blue', { args: ['--hostname', 'node'] });
  const isAffected = await isMapped('db');
  t.equal(await isNoted(), isAffected, "with overlayd's");
  if (!isAffected) return;

  await runDrill(t, {
    check: 'docker-version',
    what: /^Docker 2[89]\..* on "blue" /,
    at,
    works: async () => !(await isMapped('db')),
    unrelated: ['docker-t8'],
    follow: (fix) =>
      fix.do(/recreate the container with the further options in "docker run (.*)"/, async ([, options]) => {
        await at.type('docker rm -f db');
        const args = options!.replaceAll('ADDRESS', ipv4).replaceAll('NAME', 'node').split(' ');
        await engine.run('db', 'blue', { args });
      }),
  });
});
