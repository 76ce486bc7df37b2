/**
 * Reads what Podman does not tell its network plugins from Podman's own storage. Podman's API cannot replace
 * that: it may be off, and it blocks while a container starts.
 *
 * Every version of Podman has a directory for each container, whose age is the container's. The labels and
 * the DNS servers are in the SQLite database, which new installations have since Podman 4.8.
 */
import { existsSync, readFileSync, readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { z } from 'zod';

export interface StoredContainer {
  readonly createdMs: number;
  readonly labels: Readonly<Record<string, string>>;
  /** `podman run --dns`. */
  readonly dnsServers: readonly string[];
}

const CONFIG_FILES = ['/etc/containers/storage.conf', '/usr/share/containers/storage.conf'];
const DEFAULT_ROOT = '/var/lib/containers/storage';
const CONTAINER_ID = /^[0-9a-f]{64}$/;
const SQLITE_BUSY = 5;
/** Podman locks the database for each write. SQLite's own wait would block the main thread. */
const BUSY_PAUSE_MS = 10;
const BUSY_ATTEMPTS = 300;

const configSchema = z.object({
  labels: z.record(z.string(), z.string()).nullish(),
  dnsServer: z.array(z.string()).nullish(),
});

/** Undefined if the container is in another storage, or overlayd cannot read the storage. Never rejects. */
export async function storedContainer(id: string, root?: string): Promise<StoredContainer | undefined> {
  if (!CONTAINER_ID.test(id)) return undefined;
  try {
    root ??= storageRoot();
    const directories = readdirSync(root).filter((name) => name.endsWith('-containers'));
    const directory = directories.map((name) => join(root!, name, id)).find((path) => existsSync(path));
    if (directory === undefined) return undefined;

    const createdMs = statSync(directory).mtimeMs;
    const config = await readConfig(join(root, 'db.sql'), id).catch(() => undefined);
    return { createdMs, labels: config?.labels ?? {}, dnsServers: config?.dnsServer ?? [] };
  } catch {
    return undefined;
  }
}

function storageRoot(): string {
  const file = CONFIG_FILES.find((path) => existsSync(path));
  const [, root = DEFAULT_ROOT] =
    /^\s*graphroot\s*=\s*["']([^"']+)/m.exec(file ? readFileSync(file, 'utf8') : '') ?? [];
  return root;
}

async function readConfig(path: string, id: string): Promise<z.infer<typeof configSchema> | undefined> {
  if (!existsSync(path)) return undefined;
  const { DatabaseSync } = process.getBuiltinModule('node:sqlite');

  for (let attempt = 1; ; attempt++) {
    try {
      using database = new DatabaseSync(path, { readOnly: true });
      const row = database
        .prepare('SELECT CAST(JSON AS TEXT) AS text FROM ContainerConfig WHERE ID = ?')
        .get(id);
      return row && configSchema.parse(JSON.parse(String(row['text'])));
    } catch (error) {
      if ((error as { errcode?: number }).errcode !== SQLITE_BUSY || attempt === BUSY_ATTEMPTS) throw error;
    }
    await pause(BUSY_PAUSE_MS);
  }
}
