/** What a command has of a host that it has reached, through SSH or on this machine. */
import type { Readable } from 'node:stream';
import type { ApiClient } from '../../../platform/api/client.ts';
import type { DockerApi } from '../../../runtimes/engine-api/api.ts';
import type { ComposeProgram } from '../../compose/program.ts';

export interface HostLink {
  /** The host's name in the cluster. */
  readonly name: string;
  /** The command runs on this host. */
  readonly isLocal: boolean;
  readonly daemon: ApiClient;
  readonly docker: DockerApi;
  /** This machine's Compose, for the host's Docker. */
  readonly compose: ComposeProgram;
  /** How far the host's clock is ahead of this machine's. */
  readonly clockOffsetMs: number;

  /**
   * Calls an operation on the host, as the user who has logged in. `body` is streamed to it. The result is
   * unchecked JSON. Throws OverlaydError.
   */
  call(operation: string, request: unknown, body?: Readable): Promise<unknown>;

  /** Keeps other commands from changing the project, until the link ends. Throws OverlaydError. */
  lock(project: string): Promise<void>;
}

/** The host's side of `HostLink.call`. `request` is unchecked JSON. */
export type HostOperation = (request: unknown, body: Readable) => Promise<unknown>;
