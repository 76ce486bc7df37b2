/** The kernel fast path as a feature of the daemon. */
import { version } from 'node:os';
import { Signal } from '../../platform/base/signal.ts';
import type { FastPathMode, RunConfig } from '../../platform/config/run-config.ts';
import type { CloseOptions, Feature } from '../../platform/feature/feature.ts';
import type { FastPath, KernelTunnel } from './interface.ts';
import { knownRefusal, wantedMode } from './mode.ts';

export interface FastPathOptions {
  readonly config: RunConfig;
  readonly tunnel?: KernelTunnel;
}

export class FastPathFeature implements Feature, FastPath {
  readonly mode: FastPathMode;
  readonly changed = new Signal();
  readonly #tunnel: KernelTunnel | undefined;

  constructor({ config, tunnel }: FastPathOptions) {
    const refusal = knownRefusal(config, { arch: process.arch, kernelVersion: version() });
    this.mode = refusal === undefined ? wantedMode(config.fastPath) : 'off';
    this.#tunnel = tunnel;
  }

  async close(closing?: CloseOptions): Promise<void> {
    await this.#tunnel?.close(closing?.removeTaps === true);
  }
}
