/** Steps that the drills with a Docker engine share. */
import { DOCKER } from '../docker/engine.ts';
import type { Engine } from '../docker/engine.ts';
import type { Fix } from './drill.ts';
import { Terminal } from './terminal.ts';

export function dockerTerminal(engine: Engine, environment: Readonly<Record<string, string>> = {}): Terminal {
  return new Terminal(engine.host, {
    inside: (argv) => engine.inside(argv),
    environment: { DOCKER_HOST: `unix://${engine.socket}`, ...environment },
    programs: { docker: [DOCKER] },
  });
}

/** Whether a ping from the container gets a reply. */
export async function reaches(engine: Engine, container: string, target: string): Promise<boolean> {
  return (await engine.tryDocker('exec', container, 'ping', '-c1', '-W1', target)).status === 0;
}

/** Follows a fix that recreates a network, with the containers that the fix names. */
export function reconnecting(fix: Fix, at: Terminal, network: string): Promise<void> {
  return fix.do(/^Disconnect its containers \((.*?)\), and connect them again/, async ([, names]) => {
    const containers = names!.split(', ');
    for (const name of containers) await at.type(`docker network disconnect ${network} ${name}`);
    await fix.typeAll(at);
    for (const name of containers) await at.type(`docker network connect ${network} ${name}`);
  });
}
