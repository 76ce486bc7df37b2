/** The command that changes one of the core's settings (memory/config.ts). */
import { A, B } from './record';
import { CONFIG_KEYS, setConfig } from '../memory/config';

export const OP_CONFIG: u32 = 13;

export function applyConfig(op: u32, at: usize): bool {
  const key = load<u32>(at, A);
  if (op != OP_CONFIG || key == 0 || key >= CONFIG_KEYS) return false;
  setConfig(key, load<u32>(at, B));
  return true;
}
