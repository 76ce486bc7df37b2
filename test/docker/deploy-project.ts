/** A project on a DeployBed, which a test writes as an object and deploys. */
import type { Test } from 'tap';
import type { Finished } from '../../agent/clients/demo/process.ts';
import type { Step } from '../../agent/clients/deploy/planning/steps.ts';
import type { DeployBed, DeployShell } from './deploy-bed.ts';
import { IMAGE, serving } from './engine.ts';

export interface Listed {
  readonly host: string;
  readonly name: string;
  readonly id: string;
  readonly state: string;
}

export const checkedBy = (test: string): object => ({
  test,
  interval: '2s',
  start_period: '2s',
  retries: 2,
});

/** Serves `text`, and ends at once. */
export function server(text: string, hosts?: readonly string[], more: object = {}): object {
  const healthcheck = { ...checkedBy('wget -Y off -qO- http://127.0.0.1/'), retries: 100 };
  return {
    image: IMAGE,
    command: serving(text),
    stop_signal: 'SIGKILL',
    healthcheck,
    'x-hosts': hosts,
    ...more,
  };
}

/** Listens after two seconds, and then appends each query of /cgi-bin/add to /www/runs. */
export function recorder(): object {
  const record = `#!/bin/sh\necho $$QUERY_STRING >>/www/runs; echo`;
  const start = `mkdir -p /www/cgi-bin; echo '${record}' >/www/cgi-bin/add; busybox chmod +x /www/cgi-bin/add`;
  return server('db', ['a'], { command: ['sh', '-c', `sleep 2; ${start}; ${serving('db')[2]}`] });
}

export class DeployedProject {
  readonly bed: DeployBed;
  readonly shell: DeployShell;
  readonly name: string;

  constructor(bed: DeployBed, name: string, options: Parameters<DeployBed['shell']>[0] = {}) {
    this.bed = bed;
    this.name = name;
    this.shell = bed.shell({ ...options, project: name });
  }

  save(services: object, top: object = {}): void {
    this.shell.save('compose.yaml', JSON.stringify({ ...top, services }));
  }

  /** Deploys successfully, and returns the steps in the form "replace web a". */
  async deploy(more = ''): Promise<string[]> {
    const { stdout } = await this.shell.must(`overlayd deploy --yes -o json ${more}`);
    const { steps } = JSON.parse(stdout) as { steps: Step[] };
    return steps.map(({ action, network, service, host }) =>
      [action, network ?? service, host].join(' ').trim(),
    );
  }

  attempt(more = ''): Promise<Finished> {
    return this.shell.run(`overlayd deploy --yes ${more}`);
  }

  /** The containers of all hosts, also the stopped ones. */
  async containers(service?: string): Promise<Listed[]> {
    const label = [`com.docker.compose.project=${this.name}`];
    if (service !== undefined) label.push(`com.docker.compose.service=${service}`);
    const path = `/containers/json?all=1&filters=${encodeURIComponent(JSON.stringify({ label }))}`;
    const lists = await Promise.all(
      this.bed.hosts.engines.map(async (engine) =>
        (await engine.query<{ Id: string; Names: [string]; State: string }[]>(path))
          .map(({ Id, Names, State }) => ({
            host: engine.host.name,
            name: Names[0].slice(1),
            id: Id,
            state: State,
          }))
          .sort((a, b) => a.name.localeCompare(b.name)),
      ),
    );
    return lists.flat();
  }

  /** Such as "a running, b exited". */
  async places(service: string): Promise<string> {
    return (await this.containers(service)).map(({ host, state }) => `${host} ${state}`).join(', ');
  }

  async test(
    t: Test,
    title: string,
    check: (t: Test, project: DeployedProject) => Promise<void>,
  ): Promise<void> {
    await t.test(title, (sub) => check(sub, this));
    await this.remove();
  }

  /** Health checks cost much CPU time. */
  async remove(): Promise<void> {
    for (const { host, id } of await this.containers()) await this.bed.engine(host).docker('rm', '-f', id);
  }

  async exec(service: string, script: string): Promise<string> {
    const { host, id } = (await this.containers(service)).find(({ state }) => state === 'running')!;
    return this.bed.engine(host).docker('exec', id, 'sh', '-c', script);
  }
}
