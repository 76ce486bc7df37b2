/**
 * The privileged helper, which systemd starts through overlayd-names.socket for a daemon without
 * CAP_SYS_ADMIN. It opens descriptors in the network namespaces of containers and passes them to the daemon.
 * It creates no interface and installs no rule.
 *
 * stdin is a connection (SOCK_SEQPACKET), and the program ends with it. Each message is one request:
 *
 *   PATH                        the sockets for DNS over UDP, and a netlink socket for nftables
 *   PATH tcp                    a socket for DNS over TCP
 *   PATH routes                 a netlink socket for routes
 *   PATH netfilter              a netlink socket for nftables
 *   PATH listeners              a netlink socket that lists the listening sockets
 *   PATH tap NAME MAC 1         a descriptor of the existing TAP that overlayd created as NAME
 *   rows ID                     the eBPF map with this ID, if it has kernel rows (fast-path/kernel-rows.ts)
 *
 * The first two are served for Docker's namespaces only, and `netfilter` for Podman's only. No request is
 * served for the host's own namespace.
 *
 * The 1 is the number of queues. Each connection starts the installed helper, so between an upgrade and its
 * restart the daemon talks to a newer one.
 *
 * Each response is "ok" with the descriptors, or the text of an error.
 */
import { parseMac } from '../../../proto/state/values/mac.ts';
import { openRowMap } from '../../datapath/fast-path/row-map.ts';
import { POLLIN, close, poll } from '../../platform/io/libc.ts';
import {
  closeAll,
  receiveDescriptors,
  sendDescriptors,
} from '../../platform/io/sockets/passed-descriptors.ts';
import { openSockets } from '../../platform/io/sockets/socket-source.ts';
import { attachEndpointTap } from '../../platform/io/tap/tap.ts';
import {
  dockerNamespace,
  openContainerNamespace,
  podmanNamespace,
  runtimeNamespace,
} from './container-namespace.ts';

/** The path may contain spaces. */
const REQUEST = /^(.+?) (tcp|routes|netfilter|listeners|tap .*)$/;
const TAP_REQUEST = /^tap (ovl[0-9a-f]{12}) ((?:[0-9a-f]{2}:){5}[0-9a-f]{2}) 1$/;
const ROWS_REQUEST = /^rows ([1-9]\d{0,9})$/;
const STDIN = 0;
const REQUEST_MAX_BYTES = 4_096;

function openRequested(request: string): readonly number[] {
  const [, id] = ROWS_REQUEST.exec(request) ?? [];
  if (id === undefined) return openInNamespace(request);

  const map = openRowMap(Number(id));
  if (map === undefined) throw new Error(`no map of kernel rows has the ID ${id}`);
  return [map];
}

function openInNamespace(request: string): readonly number[] {
  const [, requested = request, purpose = 'names'] = REQUEST.exec(request) ?? [];
  const namespace = openContainerNamespace(acceptedPath(requested, purpose));
  try {
    // The path could be replaced after the check, but the descriptor cannot.
    return openIn(`/proc/self/fd/${namespace}`, purpose);
  } catch (error) {
    throw new Error(
      (error as Error).message.replace(`/proc/self/fd/${namespace}`, () => requested),
      { cause: error },
    );
  } finally {
    close(namespace);
  }
}

function acceptedPath(path: string, purpose: string): string {
  if (purpose === 'names' || purpose === 'tcp') return dockerNamespace(path);
  return purpose === 'netfilter' ? podmanNamespace(path) : runtimeNamespace(path);
}

function openIn(path: string, purpose: string): readonly number[] {
  if (
    purpose === 'names' ||
    purpose === 'tcp' ||
    purpose === 'routes' ||
    purpose === 'netfilter' ||
    purpose === 'listeners'
  )
    return openSockets(path, purpose);
  const [, name, mac] = TAP_REQUEST.exec(purpose) ?? [];
  if (name === undefined || mac === undefined) throw new Error('the helper does not know this request');
  return [attachEndpointTap(path, name, parseMac(mac))];
}

function respond(request: string): void {
  let sockets: readonly number[] = [];
  let text = 'ok';
  try {
    sockets = openRequested(request);
  } catch (error) {
    text = (error as Error).message;
  }
  sendDescriptors(STDIN, new TextEncoder().encode(text), sockets);
  closeAll(sockets);
}

for (;;) {
  poll(Int32Array.of(STDIN, POLLIN), 1, -1);
  const { message } = receiveDescriptors(STDIN, REQUEST_MAX_BYTES, 0) ?? {};
  if (message === undefined) continue;
  if (message.length === 0) break;
  respond(new TextDecoder().decode(message));
}
