/**
 * The key of the full status page. Only the admin socket reveals it, as part of the page's link.
 *
 * The key is in the link's fragment, which a browser puts into no request and no Referer. The page's script
 * sends it in a header. A cookie would not do, because a browser sends it to every port of the host. The key
 * is stored, so that a bookmark outlasts a restart.
 */
import { hash, randomBytes, timingSafeEqual } from 'node:crypto';
import { z } from 'zod';
import type { Log } from '../../platform/base/log.ts';
import { formatHostPort } from '../../platform/config/address.ts';
import { StateFile } from '../../platform/store/state-file.ts';
import type { StateFormat } from '../../platform/store/state-file.ts';

const KEY_BYTES = 16;
/** A client on this host reaches a wildcard address through the loopback interface. */
const LOOPBACK: Readonly<Record<string, string>> = { '0.0.0.0': '127.0.0.1', '::': '127.0.0.1' };

const KEY_FILE: StateFormat<{ key?: string | undefined }> = {
  name: 'page-key.json',
  subject: 'the key of the status page',
  schema: z.object({ key: z.string().regex(/^[0-9a-f]{32}$/) }),
  empty: {},
  writing: 'best-effort',
  ifDamaged: 'ignore',
  isSecret: true,
  consequence: '"overlayd status" prints the new link of the page',
};

export class PageKey {
  readonly #key: string;

  constructor(key: string) {
    this.#key = key;
  }

  /** Reads the stored key, or creates one. */
  static open(stateDir: string, log: Log): PageKey {
    const file = new StateFile(stateDir, KEY_FILE, log);
    const stored = file.read().key;
    const key = stored ?? randomBytes(KEY_BYTES).toString('hex');
    if (stored === undefined) file.write({ key });
    return new PageKey(key);
  }

  linkAt({ host, port }: { readonly host: string; readonly port: number }): string {
    return `http://${formatHostPort(LOOPBACK[host] ?? host, port)}/#key=${this.#key}`;
  }

  /** Whether a request's Authorization header has the key. The time taken does not depend on the key. */
  admits(authorization = ''): boolean {
    return timingSafeEqual(digestOf(authorization), digestOf(`Bearer ${this.#key}`));
  }
}

const digestOf = (text: string): Buffer => hash('sha256', text, 'buffer');
