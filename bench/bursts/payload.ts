/** The content of a burst, and the check of what has arrived. */
import { randomFillSync } from 'node:crypto';

export interface Faults {
  /** Datagrams that have not arrived intact. */
  readonly lost: number;
  /** Intact datagrams that have arrived after a later one, or more than once. */
  readonly reordered: number;
  /** Datagrams that differ from all that were sent. */
  readonly changed: number;
}

/** Each datagram begins with its sequence number. The rest is random, and differs between bursts. */
export class Payload {
  readonly #sent: Buffer;
  readonly #datagramBytes: number;
  readonly #count: number;
  readonly #intact = new Set<number>();
  #highest = -1;
  #arrivals = 0;
  #reordered = 0;
  #changed = 0;

  /** Fills `memory` with consecutive datagrams. */
  constructor(memory: Uint8Array, datagramBytes: number) {
    this.#sent = randomFillSync(bufferOver(memory));
    this.#datagramBytes = datagramBytes;
    this.#count = memory.length / datagramBytes;
    for (let sequence = 0; sequence < this.#count; sequence++)
      this.#sent.writeUInt32LE(sequence, sequence * datagramBytes);
  }

  /** Checks the result of one read, in which GRO may have joined datagrams. Returns their number. */
  check(received: Uint8Array): number {
    const before = this.#arrivals;
    for (let offset = 0; offset < received.length; offset += this.#datagramBytes)
      this.#checkDatagram(bufferOver(received.subarray(offset, offset + this.#datagramBytes)));
    return this.#arrivals - before;
  }

  faults(): Faults {
    return { lost: this.#count - this.#intact.size, reordered: this.#reordered, changed: this.#changed };
  }

  #checkDatagram(datagram: Buffer): void {
    this.#arrivals++;
    const sequence = this.#sequenceOf(datagram);
    if (sequence === undefined) {
      this.#changed++;
      return;
    }
    this.#intact.add(sequence);
    if (sequence > this.#highest) this.#highest = sequence;
    else this.#reordered++;
  }

  /** Returns undefined unless the datagram is intact. */
  #sequenceOf(datagram: Buffer): number | undefined {
    if (datagram.length !== this.#datagramBytes) return undefined;
    const sequence = datagram.readUInt32LE(0);
    const start = sequence * this.#datagramBytes;
    return datagram.equals(this.#sent.subarray(start, start + this.#datagramBytes)) ? sequence : undefined;
  }
}

function bufferOver(bytes: Uint8Array): Buffer {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
}
