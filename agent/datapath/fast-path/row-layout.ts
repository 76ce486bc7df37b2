/**
 * The layout of the kernel rows, for the eBPF programs. It mirrors core-wasm/tables/kernel-rows/layout.ts,
 * and a test compares both files.
 */

export const KERNEL_ROWS = 65536;
export const KERNEL_ROW_SIZE = 80;

/**
 * A row's index is (h >> 48) + (port >> 1), where h = (first half of the address * factor ^ second half) *
 * factor. These are the two halves of that factor.
 */
export const ROW_FACTOR_HIGH = 0x9e37_79b9;
export const ROW_FACTOR_LOW = 0x7f4a_7c15;
/** The lowest bit of a port, as a little-endian load has it. Ports that differ only in it have one row. */
export const PORT_FLIP = 0x100;
/** The highest bit of a port, likewise. Only a port with this bit and without the lowest one is flipped. */
export const PORT_HIGH = 0x80;

// ── The first u64 guards the row. ──────────────────────────────────────────────────────────────────────────
/** u8: the number of programs that are trying to write the row. */
export const ROW_WRITERS = 0;
/** u8: 1 if the row is sealed. */
export const ROW_SEALED = 1;
/** u16: 0 unless the row is held. Otherwise the held port with PORT_FLIP, or ALL_PORTS. */
export const ROW_HELD_PORT = 2;
export const ALL_PORTS = 1;
/** u32: grows whenever the row gets another connection, and when it is held, released or sealed. */
export const ROW_VERSION = 4;

// ── The connection ─────────────────────────────────────────────────────────────────────────────────────────
export const ROW_CLIENT = 8;
export const ROW_SERVICE = 24;
export const ROW_BACKEND = 40;
/** u32 */
export const ROW_VNI = 56;
/** The client's port and the service's port. */
export const ROW_PORTS = 60;
/** The same two ports as the backend sees them. */
export const ROW_BACKEND_PORTS = 64;
/** u8: the position that the backend had among those that take turns. */
export const ROW_POSITION = 68;
/** u8 each: the flags SYN, ACK, FIN and RST that a side has sent. The row is empty if the client's are 0. */
export const ROW_CLIENT_FLAGS = 69;
export const ROW_SERVER_FLAGS = 70;
/** u32: the time of the last frame, which is that of CLOCK_MONOTONIC in nanoseconds >> ROW_TIME_SHIFT. */
export const ROW_SEEN = 72;
export const ROW_TIME_SHIFT = 24;
/** The programs leave a connection to the core after this time without a frame, which is about 55 s. */
export const ROW_IDLE_MAX = 3278;
