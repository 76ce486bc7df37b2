/** Serves a scene on a socket in a temporary directory. */
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { connect } from 'node:net';
import type { Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import type { Test } from 'tap';
import { DiscoverySocket } from '../../../../agent/inspect/discovery/socket.ts';
import { silentLog } from '../../platform/api/fake-view.ts';
import { ViewClient } from './client.ts';
import { Scene } from './scene.ts';

interface Served {
  readonly scene: Scene;
  readonly socket: DiscoverySocket;
  readonly path: string;
  /** Opens a connection, and sends this text. */
  readonly raw: (text: string) => Promise<Socket>;
  readonly client: ViewClient;
}

/** `prepare` gets the directory of the socket before the socket is opened. */
export async function serve(t: Test, prepare?: (directory: string) => void): Promise<Served> {
  const directory = mkdtempSync(join(tmpdir(), 'ovd-view-'));
  const path = join(directory, 'discovery/web/docker.sock');
  prepare?.(dirname(path));
  const scene = new Scene();
  const socket = new DiscoverySocket({
    network: () => scene.network,
    openView: () => scene.openView(),
    onView: () => undefined,
    log: silentLog,
  });
  await socket.listen(path, undefined);
  t.teardown(async () => {
    await socket.close();
    rmSync(directory, { recursive: true });
  });
  const raw = async (text: string): Promise<Socket> => {
    const connection = connect(path).on('error', () => undefined);
    t.teardown(() => void connection.destroy());
    await once(connection, 'connect');
    connection.write(text);
    return connection;
  };
  return { scene, socket, path, raw, client: new ViewClient(path) };
}
