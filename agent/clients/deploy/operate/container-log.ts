/** Reads the log of one container, and continues it after each restart without repeating a line. */
import { z } from 'zod';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { printable } from '../../../platform/cli/output.ts';
import type { ProjectContainer } from '../../compose/engine/containers.ts';
import type { HostLink } from '../remote/interface.ts';
import { LogLines } from './log-lines.ts';
import type { LogLine } from './log-lines.ts';

export type Since = { readonly agoMs: number } | { readonly atMs: number };

export interface LogOptions {
  readonly follow?: boolean;
  readonly tail?: number | 'all';
  readonly since?: Since;
}

/** The container has been removed, or is being removed. */
const GONE_STATUSES: readonly unknown[] = [404, 409];
const NS_PER_MS = 1_000_000n;
const NS_PER_SECOND = 1_000_000_000n;
const terminalSchema = z.object({ Config: z.object({ Tty: z.boolean() }) });

export class ContainerLog {
  readonly #link: HostLink;
  readonly #container: ProjectContainer;
  readonly #isFollowed: boolean;
  #tail: number | 'all';
  /** By the host's clock. */
  #sinceNs: bigint;

  constructor(link: HostLink, container: ProjectContainer, { follow, tail, since }: LogOptions) {
    this.#link = link;
    this.#container = container;
    this.#isFollowed = follow === true;
    this.#tail = tail ?? 'all';
    this.#sinceNs = since === undefined ? 0n : nsOf('atMs' in since ? since.atMs : this.#nowMs - since.agoMs);
  }

  get #nowMs(): number {
    return Date.now() + this.#link.clockOffsetMs;
  }

  /** Yields the lines that earlier calls have not. Following ends when the container stops. */
  async *read(signal: AbortSignal): AsyncGenerator<LogLine[]> {
    const { docker, name: host } = this.#link;
    const { id, name } = this.#container;
    const startNs = nsOf(this.#nowMs);
    try {
      const { Config } = await docker.get(`/containers/${id}/json`, terminalSchema, signal);
      const lines = new LogLines(Config.Tty);
      for await (const chunk of await docker.stream(`/containers/${id}/logs?${this.#query()}`, signal))
        yield lines.push(chunk);
      yield lines.end();
      if (lines.failure !== undefined) {
        const message = `on host ${host}, Docker cannot read all of the log of ${name}: ${lines.failure}`;
        throw new OverlaydError('OVL_DOCKER_REFUSED', printable(message));
      }

      if (lines.latest !== undefined) this.#sinceNs = nsOfTimestamp(lines.latest) + 1n;
      else if (this.#tail === 0 && startNs > this.#sinceNs) this.#sinceNs = startNs;
      this.#tail = 'all';
    } catch (error) {
      if (!(error instanceof OverlaydError && GONE_STATUSES.includes(error.details['status']))) throw error;
    }
  }

  #query(): string {
    const fraction = `${this.#sinceNs % NS_PER_SECOND}`.padStart(9, '0');
    return new URLSearchParams({
      stdout: '1',
      stderr: '1',
      timestamps: '1',
      follow: `${this.#isFollowed}`,
      tail: `${this.#tail}`,
      ...(this.#sinceNs > 0n && { since: `${this.#sinceNs / NS_PER_SECOND}.${fraction}` }),
    }).toString();
  }
}

function nsOf(timeMs: number): bigint {
  return BigInt(Math.floor(timeMs)) * NS_PER_MS;
}

/** A `Date` has only the first three of the timestamp's nine decimals. */
function nsOfTimestamp(timestamp: string): bigint {
  return nsOf(Date.parse(timestamp)) + BigInt(timestamp.slice(-7, -1));
}
