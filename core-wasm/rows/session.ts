/** Commands that add, activate and remove encrypted sessions. */
import { A, B, C, D, IP } from './record';
import { sessionForget, sessionPut, sessionUse } from '../tables/session';

export const OP_SESSION_PUT: u32 = 14;
export const OP_SESSION_USE: u32 = 15;
export const OP_SESSION_DEL: u32 = 16;

export function applySession(op: u32, at: usize): bool {
  const session = load<u32>(at, A);
  if (op == OP_SESSION_PUT) {
    return sessionPut(session, load<u32>(at, B), load<u32>(at, C), load<u32>(at, D), at + IP);
  }
  if (op == OP_SESSION_USE) return sessionUse(session);
  if (op != OP_SESSION_DEL) return false;
  sessionForget(session);
  return true;
}
