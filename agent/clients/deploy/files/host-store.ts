/** Calls the operations on a project's store on one host. Throws OverlaydError. */
import { createReadStream } from 'node:fs';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { printable } from '../../../platform/cli/output.ts';
import { titleOf } from '../../compose/mounts/binds.ts';
import type { Bind } from '../../compose/mounts/binds.ts';
import { sizeOf } from '../../compose/mounts/tree.ts';
import type { Tree } from '../../compose/mounts/tree.ts';
import type { HostLink } from '../remote/interface.ts';
import { unreadableSource } from './local-sources.ts';
import { MESSAGES, operationOf } from './messages.ts';
import type { AnswerOf, RequestOf, Verb } from './messages.ts';

const PROGRESS_MS = 3_000;
const MEGABYTE = 1_000_000;

export type Progress = (text: string) => void;

export class HostStore {
  readonly #link: Pick<HostLink, 'name' | 'call'>;
  readonly #project: string;

  constructor(link: Pick<HostLink, 'name' | 'call'>, project: string) {
    this.#link = link;
    this.#project = project;
  }

  get host(): string {
    return this.#link.name;
  }

  async ask<V extends Verb>(
    verb: V,
    request: Omit<RequestOf<V>, 'project'>,
    body?: Readable,
  ): Promise<AnswerOf<V>> {
    const answer = await this.#link.call(operationOf(verb), { ...request, project: this.#project }, body);
    const parsed = MESSAGES[verb].answer.safeParse(answer);
    if (parsed.success) return parsed.data as AnswerOf<V>;
    throw new OverlaydError(
      'OVL_DEPLOY_FILES',
      `host ${this.host} has sent an unexpected response about files`,
      {
        hint: 'Install the same version of overlayd on the deploying machine and on the host.',
      },
    );
  }

  /** Streams the content of these entries of a source to the host, which keeps it under the name `id`. */
  async upload(id: string, bind: Bind, entries: Tree, onProgress: Progress): Promise<void> {
    const files = entries.filter(({ kind }) => kind === 'file');
    const totalBytes = sizeOf(files);
    const title = printable(`sending ${titleOf(bind.key)}`);
    const megabytes = (bytes: number): number => Math.round(bytes / MEGABYTE);
    onProgress(totalBytes < MEGABYTE ? title : `${title} (${megabytes(totalBytes)} MB)`);

    let sentBytes = 0;
    let failure: OverlaydError | undefined;
    async function* content(): AsyncGenerator<Buffer> {
      try {
        for (const { path, sizeBytes } of files.filter((file) => file.sizeBytes > 0)) {
          const stream = createReadStream(join(bind.source, path), { end: sizeBytes - 1 });
          for await (const chunk of stream as AsyncIterable<Buffer>) {
            sentBytes += chunk.length;
            yield chunk;
          }
        }
      } catch (cause) {
        // The host refuses a body that ends early.
        failure = unreadableSource(bind, cause);
      }
    }

    const report = (): void => onProgress(`${title} (${Math.floor((100 * sentBytes) / (totalBytes || 1))}%)`);
    using _timer = setInterval(report, PROGRESS_MS);
    try {
      await this.ask('receive', { id, files }, Readable.from(content(), { objectMode: false }));
    } catch (error) {
      throw failure ?? error;
    }
  }
}
