/** Gitea from conda-forge in a container, and what becomes of its webhooks. */
import { chmodSync, existsSync, mkdirSync, realpathSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { until } from '../../agent/clients/demo/process.ts';
import { IMAGE } from './engine.ts';
import type { DockerContainer, Engine } from './engine.ts';
import { programPath } from './proxy-images.ts';

const WAIT_MS = 60_000;
const [USER, PASSWORD] = ['ann', 'correct-horse'];
const API = 'http://127.0.0.1:3000/api/v1';
const PROGRAM = ['/gitea', '--work-path', '/data', '--config', '/data/app.ini'];
/** Gitea needs git and the C library, which the container takes from this machine. */
const SYSTEM_DIRECTORIES = ['/usr', '/lib', '/lib64'];

const SETTINGS = `RUN_USER = git
[database]
DB_TYPE = sqlite3
PATH = /data/gitea.db
[security]
INSTALL_LOCK = true
[server]
DISABLE_SSH = true
[cron.update_checker]
ENABLED = false
`;

interface Delivery {
  readonly url: string;
  /** JSON with the status of the response, or with the error in place of a body. */
  readonly response: string;
}

export class Gitea {
  readonly #container: DockerContainer;
  readonly #directory: string;

  private constructor(container: DockerContainer, directory: string) {
    this.#container = container;
    this.#directory = directory;
  }

  /** Without `allowedHosts`, the guard of the webhooks has its default settings. */
  static async start(
    engine: Engine,
    name: string,
    [network, ...further]: readonly [string, ...string[]],
    allowedHosts?: readonly string[],
  ): Promise<Gitea> {
    const directory = join(engine.host.scratch, name);
    mkdirSync(directory);
    const guard = allowedHosts === undefined ? '' : `[webhook]\nALLOWED_HOST_LIST = ${allowedHosts.join()}\n`;
    writeFileSync(join(directory, 'app.ini'), SETTINGS + guard);
    for (const path of [directory, join(directory, 'app.ini')]) chmodSync(path, 0o777);

    const volumes = [
      `${directory}:/data`,
      `${realpathSync(programPath('gitea'))}:/gitea:ro`,
      ...SYSTEM_DIRECTORIES.filter(existsSync).map((path) => `${path}:${path}:ro`),
    ].map((volume) => `--volume=${volume}`);
    const user = ['--user=1000:1000', '--env=USER=git', '--env=HOME=/data', '--env=TMPDIR=/data'];
    await engine.docker(
      'create',
      `--name=${name}`,
      `--network=${network}`,
      ...user,
      ...volumes,
      IMAGE,
      ...PROGRAM,
    );
    for (const each of further) await engine.docker('network', 'connect', each, name);
    await engine.docker('start', name);

    const container = await engine.container(name, network);
    await until(`${name} responds`, WAIT_MS, async () => {
      if ((await engine.inspect(name)).State.Status !== 'running')
        throw new Error(`${name} has ended: ${JSON.stringify(await engine.tryDocker('logs', name))}`);
      return (await container.exec(['curl', '-sf', '--noproxy', '*', `${API}/version`])).status === 0;
    });
    const account = [`--username=${USER}`, `--password=${PASSWORD}`, `--email=${USER}@example.test`];
    await container.docker(...PROGRAM, 'admin', 'user', 'create', ...account, '--must-change-password=false');
    return new Gitea(container, directory);
  }

  /**
   * Adds a webhook for each host name, and triggers them all. Returns "delivered", "refused" if the guard has
   * refused the address, or else Gitea's error.
   */
  async sendWebhooks(names: readonly string[]): Promise<Record<string, string>> {
    for (const name of names) {
      const config = { url: `http://${name}/`, content_type: 'json' };
      await this.#post('/user/hooks', { type: 'gitea', active: true, events: ['repository'], config });
    }
    await this.#post('/user/repos', { name: 'trigger' });

    const deliveries = await until('Gitea has tried all webhooks', WAIT_MS, () => {
      const tried = this.#deliveries();
      return tried.length === names.length && tried;
    });
    return Object.fromEntries(
      deliveries.map(({ url, response }) => [new URL(url).host, outcomeOf(response)]),
    );
  }

  async #post(path: string, body: object): Promise<void> {
    const curl = ['curl', '-sS', '--fail-with-body', '--noproxy', '*', '-u', `${USER}:${PASSWORD}`];
    const done = await this.#container.exec([...curl, '--json', JSON.stringify(body), API + path]);
    if (done.status !== 0) throw new Error(`POST ${path}: ${done.stdout}${done.stderr}`);
  }

  /** Gitea's API does not show the deliveries. */
  #deliveries(): Delivery[] {
    using database = new DatabaseSync(join(this.#directory, 'gitea.db'), {
      readOnly: true,
      timeout: WAIT_MS,
    });
    const query = `SELECT url, response_content AS response
      FROM hook_task JOIN webhook ON webhook.id = hook_id WHERE response_content != ''`;
    return database.prepare(query).all() as unknown as Delivery[];
  }
}

function outcomeOf(response: string): string {
  const { status, body } = JSON.parse(response) as { status: number; body: string };
  if (status !== 0) return 'delivered';
  return body.includes('webhook can only call allowed HTTP servers') ? 'refused' : body;
}
