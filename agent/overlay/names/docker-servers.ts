/**
 * Reads the DNS servers that Docker gives to containers without `--dns`. Docker's API does not show them, and
 * a container can rewrite its own resolv.conf, so they come from Docker's daemon.json.
 */
import { existsSync, readFileSync } from 'node:fs';
import { dirname } from 'node:path';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { reasonOf } from '../../platform/base/reason.ts';
import { ipKind } from '../../platform/config/address.ts';
import { decodeText } from '../../platform/config/files/text.ts';

/** Only the namespaces of Docker's snap package are in /run/snap.docker. */
export function daemonConfigOf(netns: string): string {
  return `${netns.includes('/snap.docker/') ? '/var/snap/docker/current/config' : '/etc/docker'}/daemon.json`;
}

/** Docker looks for a server with a loopback address inside the container, where the host cannot ask it. */
export function reachableServers(servers: readonly string[]): string[] {
  return servers.filter((ip) => !['loopback', 'unspecified', 'invalid'].includes(ipKind(ip)));
}

interface Reading {
  readonly file: string;
  readonly generation: number | undefined;
  readonly servers: readonly string[];
  readonly finding?: Finding;
}

export class DockerServers {
  readonly #isInContainer: boolean;
  #last: Reading | undefined;

  constructor(isInContainer = 'DOCKER_MANAGED_PLUGIN' in process.env || existsSync('/.dockerenv')) {
    this.#isInContainer = isInContainer;
  }

  /** Docker applies the setting only when it starts, so the file is read once in each generation. */
  of(file: string, generation: number | undefined): readonly string[] {
    if (this.#last === undefined || this.#last.generation !== generation || this.#last.finding !== undefined)
      this.#last = { file, generation, ...this.#read(file) };
    return this.#last.servers;
  }

  /** Empty until a query has needed the file. */
  findings(): Finding[] {
    if (this.#last !== undefined) this.of(this.#last.file, this.#last.generation);
    return this.#last?.finding === undefined ? [] : [this.#last.finding];
  }

  #read(file: string): Pick<Reading, 'servers' | 'finding'> {
    const failure = (severity: Finding['severity'], why: string, cure: string) => ({
      servers: [],
      finding: {
        check: 'names' as const,
        severity,
        what: `the queries that overlayd forwards for Docker's containers go to the host's DNS servers even if Docker's ${file} names others: ${why}`,
        cure: `${cure}, or give each container its own DNS servers.`,
      },
    });
    if (this.#isInContainer && !existsSync(dirname(file)))
      return failure(
        'info',
        'overlayd runs in a container without that file',
        `If the file names DNS servers, mount ${dirname(file)} into overlayd's container`,
      );
    try {
      const { dns } = (JSON.parse(decodeText(readFileSync(file)).trim() || '{}') ?? {}) as { dns?: unknown };
      return { servers: Array.isArray(dns) ? reachableServers(dns.map(String)) : [] };
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === 'ENOENT') return { servers: [] };
      // The parser's message would quote the file, which can contain the password of a proxy.
      if (error instanceof SyntaxError)
        return failure('warn', 'the file is not valid JSON', 'Correct the file');
      return failure('warn', `overlayd cannot read the file (${reasonOf(error)})`, 'Let root own the file');
    }
  }
}
