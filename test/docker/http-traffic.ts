/** Steady HTTP requests of several kinds to plain-server-child.ts, for tests that replace its containers. */
import { fileURLToPath } from 'node:url';
import type { Test } from 'tap';
import { until } from '../../agent/clients/demo/process.ts';
import type { Background } from '../../agent/clients/demo/process.ts';

export interface Stream {
  readonly title: string;
  readonly url: string;
  /** The requests share one connection, and each waits for the previous one. */
  readonly isKept: boolean;
  readonly pauseMs: number;
}

/** A request that has begun has neither `server` nor `failure`. */
export interface Line {
  readonly number: number;
  readonly title: string;
  readonly server?: string;
  readonly failure?: string;
}

const WAIT_MS = 60_000;
const CLIENT = fileURLToPath(new URL('http-traffic-child.js', import.meta.url));
const SERVER = fileURLToPath(new URL('plain-server-child.js', import.meta.url));

/** How to run the server in a container of the test image, with the Node.js of this machine. */
export const PLAIN_SERVER = {
  volumes: ['/usr:/usr:ro', '/lib:/lib:ro', '/lib64:/lib64:ro', `${SERVER}:/server.mjs:ro`],
  command: (name: string): string[] => [process.execPath, '/server.mjs', name],
  /** For a namespace that has this machine's files. */
  commandOnHost: (name: string): string[] => [process.execPath, SERVER, name],
  healthCheck: 'wget -Y off -qO- http://127.0.0.1/',
};

/** Every kind of request to one URL, which has no query. */
export function streamsTo(target: string, url: string): Stream[] {
  return [
    { title: `new connections to ${target}`, url, isKept: false, pauseMs: 100 },
    { title: `slow requests to ${target}`, url: `${url}?ms=3000`, isKept: false, pauseMs: 1_000 },
    { title: `a kept connection to ${target}`, url, isKept: true, pauseMs: 300 },
    {
      title: `long responses on a kept connection to ${target}`,
      url: `${url}?bytes=20000`,
      isKept: true,
      pauseMs: 300,
    },
    {
      title: `slow requests on a kept connection to ${target}`,
      url: `${url}?ms=1000`,
      isKept: true,
      pauseMs: 400,
    },
  ];
}

export class HttpTraffic {
  readonly #streams: readonly Stream[];
  readonly #process: Background;
  /** The requests below this number have been checked. */
  #checked = 0;

  /** `spawn` starts a program in the client's network namespace. */
  constructor(t: Test, spawn: (argv: string[]) => Background, streams: readonly Stream[]) {
    this.#streams = streams;
    this.#process = spawn([process.execPath, CLIENT, JSON.stringify(streams)]);
    t.teardown(() => this.stop());
  }

  /** Waits until every stream has had a response from the server to a request that begins after this call. */
  async reaches(server: string): Promise<void> {
    const first = this.#begun();
    const missing = (): string[] => {
      const served = this.#lines().filter((line) => line.number >= first && line.server === server);
      return this.#streams.flatMap(({ title }) => (served.some((line) => line.title === title) ? [] : title));
    };
    await until(`all streams reach ${server}`, WAIT_MS, () => missing().length === 0).catch(
      (cause: unknown) => {
        throw new Error(`${server} gets no ${missing().join(', ')}`, { cause });
      },
    );
  }

  /** Waits for the requests that have begun since the last call, and returns their failures and servers. */
  async outcomes(): Promise<{ failures: string[]; servers: string[] }> {
    const [first, end] = [this.#checked, this.#begun()];
    this.#checked = end;

    const ended = await until('the requests have ended', WAIT_MS, () => {
      const lines = this.#lines().filter(
        ({ number, server, failure }) => number >= first && number < end && (server ?? failure) !== undefined,
      );
      return lines.length === end - first && lines;
    });
    return {
      failures: ended.flatMap(({ title, failure }) => (failure === undefined ? [] : `${title}: ${failure}`)),
      servers: [...new Set(ended.flatMap(({ server }) => server ?? []))].sort(),
    };
  }

  async stop(): Promise<void> {
    await this.#process.stop();
  }

  #begun(): number {
    return new Set(this.#lines().map(({ number }) => number)).size;
  }

  #lines(): Line[] {
    if (!this.#process.running) throw new Error(`the client has ended: ${this.#process.log().slice(-2_000)}`);
    const lines = this.#process.log().split('\n').slice(0, -1);
    return lines.map((line) => JSON.parse(line) as Line);
  }
}
