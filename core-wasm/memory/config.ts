/** The settings that the main thread can change at run time (OP_CONFIG), and the core's clock. */
import { STATE_CONFIG, STATE_NOW_MS, STATE_NOW_SECONDS } from './layout';

/** Ageing time: a learnt MAC is removed after it has been silent for this many seconds. */
export const CONFIG_AGEING_SECONDS: u32 = 1;
/** Limit of unknown unicast frames that one port may flood per second. */
export const CONFIG_UNKNOWN_PPS: u32 = 2;
/** Limit of new or moved MACs and IP addresses that are learnt per port and second. */
export const CONFIG_LEARN_PPS: u32 = 3;
/** If not 0, unknown unicast from a port with PORT_REFLECT is also flooded back to that port. */
export const CONFIG_REFLECT_UNKNOWN: u32 = 4;
/** Limit of handshake messages that are passed to the main thread per second. */
export const CONFIG_PUNT_PPS: u32 = 5;
/** Limit of broadcast and multicast frames that one port may flood per second. */
export const CONFIG_BROADCAST_PPS: u32 = 6;
/**
 * Limit of ICMP errors, such as "packet too big", and TCP resets that the core generates per port and second.
 */
export const CONFIG_TOO_BIG_PPS: u32 = 7;
/** Limit of path probes and probe replies that are passed to the main thread per second. */
export const CONFIG_PROBE_PPS: u32 = 8;
/** Limit of datagrams that this host relays per second. 0 disables relaying. */
export const CONFIG_RELAY_PPS: u32 = 9;
/**
 * If not 0, the daemon is still filling the tables after its start. A missing row then does not mean that a
 * destination is missing, so the core drops such packets without a reset or an ICMP error, and their senders
 * try again.
 */
export const CONFIG_STARTING: u32 = 10;
export const CONFIG_KEYS: u32 = 11;

export function config(key: u32): u32 {
  return load<u32>((STATE_CONFIG + (key << 2)) as usize);
}

export function setConfig(key: u32, value: u32): void {
  store<u32>((STATE_CONFIG + (key << 2)) as usize, value);
}

export function setDefaults(): void {
  setConfig(CONFIG_AGEING_SECONDS, 300);
  setConfig(CONFIG_UNKNOWN_PPS, 1000);
  setConfig(CONFIG_LEARN_PPS, 1000);
  setConfig(CONFIG_REFLECT_UNKNOWN, 1);
  setConfig(CONFIG_PUNT_PPS, 4000);
  setConfig(CONFIG_TOO_BIG_PPS, 1000);
  setConfig(CONFIG_PROBE_PPS, 4000);
  // A container floods about 25 frames in its first seconds, so this lets 400 containers start at once behind
  // one port.
  setConfig(CONFIG_BROADCAST_PPS, 10_000);
}

/** The time of the last `tick` in milliseconds, modulo 2^32. Only differences are meaningful. */
export function nowMs(): u32 {
  return load<u32>(STATE_NOW_MS);
}

export function nowSeconds(): u32 {
  return load<u32>(STATE_NOW_SECONDS);
}

export function setNow(ms: f64): void {
  const whole = ms > 0 ? (ms as u64) : 0;
  store<u32>(STATE_NOW_MS, whole as u32);
  store<u32>(STATE_NOW_SECONDS, (whole / 1000) as u32);
}
