/** Runs `overlayd apply` and `export` against simulated daemons. */
import { clusterApi } from '../../agent/cluster/enrolment/api.ts';
import { applyFile } from '../../agent/cluster-file/apply.ts';
import { readCluster } from '../../agent/cluster-file/cluster.ts';
import type { Api } from '../../agent/cluster-file/cluster.ts';
import { exportCluster, exportYaml } from '../../agent/cluster-file/export.ts';
import { parseClusterFile } from '../../agent/cluster-file/parse.ts';
import { statusApi } from '../../agent/inspect/status/api.ts';
import { portsApi } from '../../agent/overlay/ports/api.ts';
import type { RouteSpec } from '../../agent/platform/api/route.ts';
import { OverlaydError } from '../../agent/platform/base/errors.ts';
import { renderError } from '../../agent/platform/cli/context.ts';
import type { Host } from './host.ts';
import type { Operator } from './operator.ts';

export class FileUser {
  /** Runs before each request that changes the cluster, and may throw to interrupt the command. */
  beforeWrite: () => Promise<void> | void = () => undefined;
  /** The number of such requests. */
  writes = 0;
  readonly api: Api;

  constructor(user: Operator, host: Host) {
    const ask: Api['ask'] = async (spec, { parameters = {}, query, body } = {}) => {
      // The layer that serves these two routes is not simulated.
      if ((spec as RouteSpec) === statusApi.status)
        return { cluster: await user.ask(host, clusterApi.show) } as never;
      if ((spec as RouteSpec) === portsApi.check) return { closed: [], unknown: [] } as never;

      const isDryRun = spec.path.includes('/previews/') || (body as { dryRun?: boolean })?.dryRun === true;
      if (spec.method !== 'GET' && !isDryRun) {
        await this.beforeWrite();
        this.writes++;
      }

      const sent = body && JSON.parse(JSON.stringify(body));
      const [result] = await user.on(host, (daemon) =>
        Promise.allSettled([daemon.api(spec, sent, parameters['name'], query)]),
      );
      if (result.status === 'fulfilled') return JSON.parse(JSON.stringify(result.value));

      // A simulated daemon has its own copy of the class.
      const { code, message, hint, exitCode } = result.reason as OverlaydError;
      if (exitCode === undefined) throw result.reason;
      throw new OverlaydError(code, message, { ...(hint && { hint }), exitCode });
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
