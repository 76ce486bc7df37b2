/**
 * The program behind overlayd-names.socket, for a daemon that has no CAP_SYS_ADMIN: opens sockets in the network namespaces of
 * Docker's containers and passes them on. It does nothing else, and reads nothing but the path of a namespace.
 *
 * stdin is a connection (SOCK_SEQPACKET). Each message is a path, with " routes" behind it if the sockets are not for names; each answer
 * is "ok" with the sockets, or an error's text. The program ends with the connection.
 */
import { POLLIN, poll } from '../io/libc.ts';
import { closeAll, receiveDescriptors, sendDescriptors } from '../io/passed-descriptors.ts';
import { openSockets } from './namespace-sockets.ts';

/** Docker's own namespaces alone; the host's is there as "default". */
const QUESTION = /^(?<path>(\/var)?\/run\/(snap\.)?docker\/netns\/[0-9a-f]{12})(?<routes> routes)?$/;
const STDIN = 0;
const PATH_MAX_BYTES = 256;

function answer(question: string): void {
  let sockets: readonly number[] = [];
  let text = 'ok';
  try {
    const { path, routes } = QUESTION.exec(question)?.groups ?? {};
    if (path === undefined) throw new Error('this is no network namespace of a container');
    sockets = openSockets(path, routes === undefined ? 'names' : 'routes');
  } catch (error) {
    text = (error as Error).message;
  }
  sendDescriptors(STDIN, new TextEncoder().encode(text), sockets);
  closeAll(sockets);
}

for (;;) {
  poll(Int32Array.of(STDIN, POLLIN), 1, -1);
  const { message } = receiveDescriptors(STDIN, PATH_MAX_BYTES, 0) ?? {};
  if (message === undefined) continue;
  if (message.length === 0) break;
  answer(new TextDecoder().decode(message));
}
