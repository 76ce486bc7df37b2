/**
 * The Secret through which the Nodes form one closed cluster. The manifest ships it empty, because RBAC
 * cannot restrict `create` to a name.
 *
 * - `token`: a reusable join token.
 * - `founder`: the Node that creates the cluster. The entry ends when the first token is written.
 * - `join.NAME`: the public key with which that Node asks for admission.
 * - `node.NAME`: the public key with which that Node is a member. A host that is not listed with its key is
 *   never removed.
 * - `cidr.NAME`: the pod addresses that this Node claims (claims.ts).
 * - `network`: the settings of the pod network, with which the chart compares its values.
 */
import { z } from 'zod';
import { OverlaydError } from '../../platform/base/errors.ts';
import { Signal } from '../../platform/base/signal.ts';
import { readToken } from '../../platform/config/token.ts';
import type { TokenFacts } from '../../platform/config/token.ts';
import { hasStatus } from './api/errors.ts';
import type { Collection, KubernetesApi, Resource } from './api/interface.ts';

const NAME = 'overlayd';

export interface Token extends TokenFacts {
  readonly text: string;
}

export interface SecretContent {
  readonly version: string;
  readonly token: Token | undefined;
  /** Why the entry `token` is not a token. */
  readonly tokenError: string | undefined;
  readonly founder: string | undefined;
  readonly network?: string | undefined;
  /** The keys of the entries `node.NAME` and `join.NAME`, by the name of the Node. */
  readonly listed: ReadonlyMap<string, string>;
  readonly joining: ReadonlyMap<string, string>;
  /** The entries `cidr.NAME`. */
  readonly claims: ReadonlyMap<string, string>;
}

/** The entries to write. Null deletes an entry. */
export type Entries = Record<string, string | null>;

export const nodeEntry = (name: string): string => `node.${name}`;
export const joinEntry = (name: string): string => `join.${name}`;
export const claimEntry = (name: string): string => `cidr.${name}`;

const contentSchema = z
  .object({
    metadata: z.object({ resourceVersion: z.string() }),
    data: z.record(z.string(), z.string().nullable()).nullish(),
  })
  .transform(({ metadata, data }): SecretContent => {
    const texts = Object.entries(data ?? {}).map(
      ([key, value]) =>
        [
          key,
          Buffer.from(value ?? '', 'base64')
            .toString()
            .trim(),
        ] as const,
    );
    const entries = new Map(texts.filter(([, text]) => text !== ''));
    const withPrefix = (prefix: string): Map<string, string> =>
      new Map(
        [...entries].flatMap(([key, text]) =>
          key.startsWith(prefix) ? [[key.slice(prefix.length), text]] : [],
        ),
      );
    return {
      version: metadata.resourceVersion,
      ...parseToken(entries.get('token')),
      founder: entries.get('founder'),
      network: entries.get('network'),
      listed: withPrefix(nodeEntry('')),
      joining: withPrefix(joinEntry('')),
      claims: withPrefix(claimEntry('')),
    };
  });

function parseToken(text: string | undefined): Pick<SecretContent, 'token' | 'tokenError'> {
  try {
    return { token: text === undefined ? undefined : { text, ...readToken(text) }, tokenError: undefined };
  } catch (error) {
    if (!(error instanceof OverlaydError)) throw error;
    return { token: undefined, tokenError: error.message };
  }
}

export class ClusterSecret {
  /** "NAMESPACE/NAME". */
  readonly name: string;
  readonly changed = new Signal();
  /** After `stopWatching`, it keeps the last content. */
  collection: Collection<SecretContent>;
  isWatched = true;
  readonly #api: KubernetesApi;
  readonly #resource: Resource<SecretContent>;
  /** A version that a conditional write has replaced, or has found replaced. */
  #outdatedVersion: string | undefined;

  constructor(api: KubernetesApi, namespace: string) {
    this.name = `${namespace}/${NAME}`;
    this.#api = api;
    // RBAC grants list and watch for one name only to requests with this selector.
    const fieldSelector = `metadata.name=${NAME}`;
    this.#resource = { apiVersion: 'v1', plural: 'secrets', namespace, fieldSelector, schema: contentSchema };
    this.collection = this.#watch();
  }

  stopWatching(): void {
    this.isWatched = false;
    void this.collection.close();
  }

  /** The content is unknown until the new collection is synced. */
  watchAgain(): void {
    this.isWatched = true;
    this.collection = this.#watch();
  }

  #watch(): Collection<SecretContent> {
    const collection = this.#api.watch(this.#resource);
    collection.changed.watch(() => this.changed.emit());
    return collection;
  }

  get content(): SecretContent | undefined {
    return this.collection.objects.get(this.name);
  }

  /** True while the watch has not delivered a change that is known to have happened. */
  get isOutdated(): boolean {
    return this.content !== undefined && this.content.version === this.#outdatedVersion;
  }

  /** Throws KubernetesError. */
  async write(entries: Entries): Promise<void> {
    await this.#api.patch(this.#resource, NAME, { data: encoded(entries) });
  }

  /**
   * Writes only if the Secret still has this content, and returns whether it has written. Throws
   * KubernetesError.
   */
  async writeIfUnchanged({ version }: SecretContent, entries: Entries): Promise<boolean> {
    try {
      const patch = { metadata: { resourceVersion: version }, data: encoded(entries) };
      const written = await this.#api.patch(this.#resource, NAME, patch);
      if (written.version !== version) this.#outdatedVersion = version;
      return true;
    } catch (error) {
      if (!hasStatus(error, 409)) throw error;
      this.#outdatedVersion = version;
      return false;
    }
  }
}

function encoded(entries: Entries): Entries {
  return Object.fromEntries(
    Object.entries(entries).map(([key, text]) => [key, text && Buffer.from(text).toString('base64')]),
  );
}
