/** The field offsets of a command record. agent/datapath/dataplane/core-exports.ts describes the fields of each command. */
export const FLAGS: usize = 2;
export const A: usize = 4;
export const B: usize = 8;
export const C: usize = 12;
export const MAC: usize = 16;
export const IP: usize = 24;
export const D: usize = 40;
export const SEQUENCE: usize = 44;

/** True if the MAC is neither multicast nor all zeros. */
export function isUnicast(mac: u64): bool {
  return mac != 0 && (mac & 0x010000000000) == 0;
}
