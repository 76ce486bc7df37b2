/**
 * Passes each call of the plugin script to the adapter of its protocol, and turns errors into that protocol's
 * own.
 */
import type { Route } from '../../platform/api/route.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { Log } from '../../platform/base/log.ts';
import type { Feature } from '../../platform/feature/feature.ts';
import type { PluginAdapter } from '../attachments/plugin-call.ts';
import { CniAdapter } from '../cni/adapter.ts';
import type { CniDeps } from '../cni/adapter.ts';
import { NetavarkAdapter } from '../netavark/adapter.ts';
import type { NetavarkDeps } from '../netavark/adapter.ts';
import type { BridgeNames } from '../podman/bridge-names.ts';
import type { HealthWatcher } from '../podman/health-watcher.ts';
import { pluginRoutes } from './api.ts';
import type { PluginReply, Protocol } from './api.ts';
import { MissedCalls } from './missed-calls.ts';

export type PluginsOptions = CniDeps &
  NetavarkDeps & {
    /** The admin socket. */
    readonly socket: string;
    readonly podman: Pick<HealthWatcher, 'attachmentsChanged'>;
    readonly bridgeNames: Pick<BridgeNames, 'update'>;
    readonly log: Log;
  };

export class PluginsFeature implements Feature {
  readonly routes: readonly Route[] = pluginRoutes((protocol, call) => this.handle(protocol, call));
  readonly #options: PluginsOptions;
  readonly #adapters: Readonly<Record<Protocol, PluginAdapter> & { cni: CniAdapter }>;
  readonly #missed: MissedCalls;

  constructor(options: PluginsOptions) {
    this.#options = options;

    this.#adapters = {
      cni: new CniAdapter(options),
      netavark: new NetavarkAdapter(options),
    };

    this.#missed = new MissedCalls(options.socket, (...call) => this.#applyMissed(...call), options.log);
    void this.#missed.apply();
  }

  /** The hook that makes CNI calls for pods subject to NetworkPolicy. */
  get pods(): CniAdapter['pods'] {
    return this.#adapters.cni.pods;
  }

  async handle(protocol: Protocol, call: string): Promise<PluginReply> {
    // Otherwise a missed removal could later delete the attachment that this call adds.
    await this.#missed.apply();
    return this.#dispatch(this.#adapters[protocol], call);
  }

  close(): Promise<void> {
    return this.#missed.close();
  }

  async #applyMissed(protocol: Protocol, call: string): Promise<void> {
    const adapter = this.#adapters[protocol];
    if (!call.startsWith(`${adapter.removalVerb}\0`)) return;

    const { exitCode, output } = await this.#dispatch(adapter, call);
    if (exitCode === 0) return;

    const reason = JSON.stringify(output);
    this.#options.log.warn({ reason }, 'a removal that was requested while overlayd was down has failed');
  }

  async #dispatch(adapter: PluginAdapter, call: string): Promise<PluginReply> {
    const parts = call.split('\0');
    const fields = parts.slice(0, adapter.fieldCount);
    const input = parts.slice(adapter.fieldCount).join('\0');

    try {
      return { exitCode: 0, output: await adapter.handle(fields, input) };
    } catch (error) {
      return { exitCode: 1, output: adapter.errorOutput(this.#reportable(error), input) };
    } finally {
      this.#options.podman.attachmentsChanged();
      await this.#options.bridgeNames.update();
    }
  }

  #reportable(error: unknown): OverlaydError {
    if (error instanceof OverlaydError) return error;
    this.#options.log.error({ err: error }, "a container runtime's call failed");
    return new OverlaydError('OVL_INTERNAL', 'internal error; see the log of overlayd');
  }
}
