/** Runs `overlayd apply` and `export` against simulated daemons. */
import { clusterApi } from '../../agent/cluster/enrolment/api.ts';
import { applyFile } from '../../agent/clients/cluster-file/apply.ts';
import { readCluster } from '../../agent/clients/cluster-file/cluster.ts';
import type { Api } from '../../agent/clients/cluster-file/cluster.ts';
import { exportCluster, exportYaml } from '../../agent/clients/cluster-file/export.ts';
import { parseClusterFile } from '../../agent/clients/cluster-file/parse.ts';
import { statusApi } from '../../agent/inspect/status/api.ts';
import { portsApi } from '../../agent/overlay/ports/api.ts';
import type { RouteSpec } from '../../agent/platform/api/route.ts';
import { OverlaydError } from '../../agent/platform/base/errors.ts';
import { renderError } from '../../agent/platform/cli/context.ts';
import type { Daemon, Host } from './host.ts';

export interface WriteRequest {
  readonly spec: RouteSpec;
  /** The name or ID in the path. */
  readonly reference: string | undefined;
  readonly body: unknown;
}

/** Both functions reject with the command's error. */
export interface Commands {
  on<T>(host: Host, run: (daemon: Daemon) => T | Promise<T>): Promise<T>;
  /** Runs the requests that change the cluster, in place of `on`. */
  write?(host: Host, request: WriteRequest, run: (daemon: Daemon) => Promise<unknown>): Promise<unknown>;
}

export class FileUser {
  /** Runs before each request that changes the cluster, and may throw to interrupt the command. */
  beforeWrite: () => Promise<void> | void = () => undefined;
  /** The number of such requests. */
  writes = 0;
  readonly api: Api;

  constructor(user: Commands, host: Host) {
    const ask: Api['ask'] = async (spec, { parameters = {}, query, body } = {}) => {
      // The layer that serves these two routes is not simulated.
      if ((spec as RouteSpec) === statusApi.status)
        return { cluster: await user.on(host, (daemon) => daemon.api(clusterApi.show)), down: [] } as never;
      if ((spec as RouteSpec) === portsApi.confirm) return { closed: [], unknown: [] } as never;

      const isDryRun = spec.path.includes('/previews/') || (body as { dryRun?: boolean })?.dryRun === true;
      const isWrite = spec.method !== 'GET' && !isDryRun;
      if (isWrite) {
        await this.beforeWrite();
        this.writes++;
      }

      const sent = body && JSON.parse(JSON.stringify(body));
      const request = { spec: spec as RouteSpec, reference: parameters['name'], body: sent };
      let failure: OverlaydError | undefined;
      const run = (daemon: Daemon): Promise<unknown> =>
        daemon.api(spec, sent, request.reference, query).catch((error: OverlaydError) => {
          failure = error;
          throw error;
        });

      try {
        const answer = await (isWrite && user.write ? user.write(host, request, run) : user.on(host, run));
        return JSON.parse(JSON.stringify(answer));
      } catch (error) {
        // A simulated daemon has its own copy of the class.
        if (failure?.exitCode === undefined || (error as Error).message !== failure.message) throw error;
        const { code, message, hint, exitCode } = failure;
        throw new OverlaydError(code, message, { ...(hint && { hint }), exitCode });
      }
    };
    this.api = { ask };
  }

  async apply(text: string, ...flags: ('--dry-run' | '--prune' | '--json')[]) {
    const result = { status: 0, stdout: '', stderr: '' };
    const context = {
      out: (more: string) => void (result.stdout += more),
      err: (more: string) => void (result.stderr += more),
      environment: {},
      colour: false,
      exitCode: 0,
    };
    const options = {
      isDryRun: flags.includes('--dry-run'),
      prunes: flags.includes('--prune'),
      isJson: flags.includes('--json'),
    };

    try {
      await applyFile(context, this.api, parseClusterFile(text, 'cluster.yaml'), options);
      return { ...result, status: context.exitCode };
    } catch (error) {
      if (!(error instanceof OverlaydError)) throw error;
      return { ...result, status: error.exitCode, stderr: result.stderr + renderError(error) };
    }
  }

  async export(): Promise<string> {
    return exportYaml(exportCluster(await readCluster(this.api)));
  }
}
