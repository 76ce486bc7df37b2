/** The metrics server as a feature: it can move to another address while the daemon runs. */
import type { RunConfig } from '../config/run-config.ts';
import type { Feature, ReloadStep } from '../feature/feature.ts';
import { startMetrics } from '../metrics/server.ts';
import type { MetricsServer, MetricsServerOptions } from '../metrics/server.ts';

type Address = RunConfig['metricsAddr'];

export class MetricsListener implements Feature {
  readonly #options: MetricsServerOptions;
  #address: Address;
  #server: MetricsServer | undefined;

  private constructor(options: MetricsServerOptions) {
    this.#options = options;
  }

  /** Throws OverlaydError when the address cannot be had. */
  static async open(address: Address, options: MetricsServerOptions): Promise<MetricsListener> {
    const listener = new MetricsListener(options);
    listener.#server = await listener.#listen(address);
    listener.#address = address;
    return listener;
  }

  async prepareReload({ metricsAddr }: RunConfig): Promise<ReloadStep | undefined> {
    const before = this.#address;
    if (before?.host === metricsAddr?.host && before?.port === metricsAddr?.port) return undefined;
    if (before !== undefined && before.port === metricsAddr?.port) return this.#move(metricsAddr);
    const server = await this.#listen(metricsAddr);
    return {
      commit: () => {
        void this.#server?.close();
        this.#take(server, metricsAddr);
      },
      cancel: () => server?.close(),
    };
  }

  async close(): Promise<void> {
    await this.#server?.close();
  }

  /** To another address of one port: both cannot be listened on at once, where one is all of them. */
  async #move(next: Address): Promise<ReloadStep> {
    const back = async (): Promise<void> => {
      try {
        this.#server = await this.#listen(this.#address);
      } catch (err) {
        this.#server = undefined;
        this.#options.log.error(
          { err },
          'metrics are off because their previous address could not be bound again',
        );
      }
    };
    await this.#server?.close();
    let server: MetricsServer | undefined;
    try {
      server = await this.#listen(next);
    } catch (error) {
      await back();
      throw error;
    }
    return {
      commit: () => this.#take(server, next),
      cancel: async () => {
        await server?.close();
        await back();
      },
    };
  }

  #take(server: MetricsServer | undefined, address: Address): void {
    this.#server = server;
    this.#address = address;
  }

  async #listen(address: Address): Promise<MetricsServer | undefined> {
    return address === undefined ? undefined : startMetrics(address, this.#options);
  }
}
