/** Checks the DNS messages that overlayd exchanges with the host's DNS servers for a container. */
import { viewOf } from '../bytes.ts';
import { FLAG, HEADER_BYTES, RCODE, RCODE_MASK, TYPE, readQuestion } from './message.ts';

const SERVER_FAILURES: readonly number[] = [RCODE.serverFailure, RCODE.notImplemented, RCODE.refused];

/**
 * Whether a message is a standard query for one name. The server sees the host as the sender, and may allow
 * the host dynamic updates and zone transfers, which a container must not get.
 */
export function isStandardQuery(message: Uint8Array): boolean {
  const question = readQuestion(message);
  return typeof question !== 'string' && question.type !== TYPE.ixfr && question.type !== TYPE.axfr;
}

export function isResponseTo(query: Uint8Array, message: Uint8Array): boolean {
  if (message.length < HEADER_BYTES) return false;
  const view = viewOf(message);
  return view.getUint16(0) === viewOf(query).getUint16(0) && (view.getUint16(2) & FLAG.response) !== 0;
}

/** Whether a response says nothing about the name, so that another server may know more. */
export function isServerFailure(response: Uint8Array): boolean {
  return SERVER_FAILURES.includes(viewOf(response).getUint16(2) & RCODE_MASK);
}
