/** Writes DNS queries and reads responses for tests, without the code under test. */
import { bytesToIp } from '../../../proto/address.ts';

export const TYPES = { A: 1, NS: 2, SOA: 6, PTR: 12, MX: 15, TXT: 16, AAAA: 28, SRV: 33, ANY: 255, CAA: 257 };

export interface QueryOptions {
  readonly id?: number;
  /** Adds an OPT record that offers this UDP size. */
  readonly udpBytes?: number;
  readonly ednsVersion?: number;
}

export interface ReadResponse {
  readonly id: number;
  readonly rcode: number;
  readonly isTruncated: boolean;
  readonly hasOpt: boolean;
  readonly name: string;
  /** Addresses, or the targets of PTR records. */
  readonly answers: readonly string[];
}

const word = (value: number): number[] => [value >> 8, value & 0xff];

export function query(name: string, type: keyof typeof TYPES, options: QueryOptions = {}): Buffer {
  const { id = 0xabcd, udpBytes, ednsVersion = 0 } = options;
  const labels = name.split('.').flatMap((label) => [label.length, ...Buffer.from(label)]);
  const cookie = [10, 8, 1, 2, 3, 4];
  const opt =
    udpBytes === undefined ? [] : [0, ...[41, udpBytes, ednsVersion, 0, 12, ...cookie].flatMap(word)];
  const header = [id, 0x0100, 1, 0, 0, Number(opt.length > 0)].flatMap(word);
  return Buffer.from([...header, ...labels, 0, ...word(TYPES[type]), 0, 1, ...opt]);
}

/** Throws unless the bytes are exactly one well-formed response with one question. */
export function readResponse(response: Uint8Array): ReadResponse {
  const bytes = Buffer.from(response);
  const flags = bytes.readUInt16BE(2);
  if (flags < 0x8000 || bytes.readUInt16BE(4) !== 1) throw new Error('not a response to one question');
  const { name, end } = readName(bytes, 12);
  const answers: string[] = [];
  let at = end + 4;
  for (let left = bytes.readUInt16BE(6); left > 0; left--) {
    if (bytes.readUInt16BE(at) !== 0xc00c) throw new Error('a record has another name');
    const data = bytes.subarray(at + 12, at + 12 + bytes.readUInt16BE(at + 10));
    answers.push(bytes.readUInt16BE(at + 2) === TYPES.PTR ? readName(data, 0).name : bytesToIp(data)!);
    at += 12 + data.length;
  }
  const hasOpt = bytes.readUInt16BE(10) === 1 && bytes.readUInt16BE(at + 1) === 41;
  if (at + (hasOpt ? 11 : 0) !== bytes.length) throw new Error('the length is wrong');
  const rcode = (flags & 0xf) | (hasOpt ? bytes.readUInt8(at + 5) << 4 : 0);
  return { id: bytes.readUInt16BE(0), rcode, isTruncated: (flags & 0x0200) !== 0, hasOpt, name, answers };
}

function readName(bytes: Buffer, start: number): { name: string; end: number } {
  const labels: string[] = [];
  let at = start;
  for (let length = bytes.readUInt8(at); length > 0; length = bytes.readUInt8(at)) {
    labels.push(bytes.toString('latin1', at + 1, at + 1 + length));
    at += 1 + length;
  }
  return { name: labels.join('.'), end: at + 1 };
}
