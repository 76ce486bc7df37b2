/**
 * Frees a received buffer as soon as the proxy has sent it on.
 *
 * Node.js allocates a buffer for each read, and V8 frees it at the next garbage collection. Copying creates
 * so few objects that a collection comes only after about a thousand reads. By then the buffers take up to
 * 80 MiB, which malloc keeps for good.
 */

/** Smaller buffers add up to only a few MiB between two collections. */
const SMALL_BYTES = 2_048;

/**
 * False for a small buffer, and for a part of a pool that other buffers share. Such a part is less than half
 * of its pool, whereas a large read from a socket fills most of its own memory.
 */
export function isWorthFreeing(bytes: Uint8Array): boolean {
  return bytes.length > SMALL_BYTES && bytes.length > bytes.buffer.byteLength / 2;
}

/** The caller must be the only user of `bytes`, which may be empty afterwards. */
export function freeBuffer(bytes: Uint8Array): void {
  if (isWorthFreeing(bytes)) (bytes.buffer as ArrayBuffer).transfer(0);
}
