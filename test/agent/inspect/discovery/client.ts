/** A client of a network's Docker API. */
import { once } from 'node:events';
import { request } from 'node:http';
import type { IncomingMessage } from 'node:http';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';

export interface Row {
  readonly Id: string;
  readonly Names: string[];
  readonly Status: string;
  readonly Labels: Record<string, string>;
}

interface EventStream {
  readonly lines: string[];
  readonly close: () => void;
  /** Whether the server has completed the stream. */
  readonly hasEnded: () => boolean;
  /** Also true if the connection has broken. */
  readonly isClosed: () => boolean;
}

export function queryOf(filters?: object): string {
  return filters === undefined ? '' : `?filters=${encodeURIComponent(JSON.stringify(filters))}`;
}

export class ViewClient {
  readonly socketPath: string;

  constructor(socketPath: string) {
    this.socketPath = socketPath;
  }

  async ask(path: string, method = 'GET'): Promise<{ status: number; text: string }> {
    const response = await this.#open(path, method);
    return { status: response.statusCode!, text: await text(response) };
  }

  async json<T>(path: string): Promise<T> {
    const { status, text: body } = await this.ask(path);
    if (status !== 200) throw new Error(`${path}: ${status} ${body}`);
    return JSON.parse(body) as T;
  }

  /** The sorted names, each with a `!` unless the container is healthy. Undefined if there is no list. */
  async names(filters?: object): Promise<string | undefined> {
    const rows = await this.json<Row[]>(`/v1.44/containers/json${queryOf(filters)}`).catch(() => undefined);
    const names = rows?.map(
      ({ Names, Status }) => Names[0]!.slice(1) + (Status === 'Up (healthy)' ? '' : '!'),
    );
    return names?.sort().join(' ');
  }

  /** Collects the events as `ACTION NAME`. */
  async events(query = ''): Promise<EventStream> {
    const response = await this.#open(`/events${query}`, 'GET');
    if (response.statusCode !== 200) throw new Error(`/events: ${response.statusCode}`);
    const lines: string[] = [];
    createInterface({ input: response })
      .on('error', () => undefined)
      .on('line', (line) => {
        const { Action, Actor } = JSON.parse(line) as {
          Action: string;
          Actor: { Attributes: { name: string } };
        };
        lines.push(`${Action} ${Actor.Attributes.name}`);
      });
    return {
      lines,
      close: () => response.destroy(),
      hasEnded: () => response.readableEnded,
      isClosed: () => response.closed,
    };
  }

  async #open(path: string, method: string): Promise<IncomingMessage> {
    const call = request({ socketPath: this.socketPath, path, method, agent: false }).end();
    const [response] = (await once(call, 'response')) as [IncomingMessage];
    call.on('error', () => undefined);
    return response.on('error', () => undefined);
  }
}
