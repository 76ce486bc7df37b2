/** The checks that the fuzz targets share. Each throws if it fails. */
import { deepStrictEqual } from 'node:assert';
import { WireError } from '../../proto/bytes.ts';

type ErrorClass = abstract new (...values: never[]) => Error;

/** Returns undefined if the parser refuses its input with its documented error. Other errors are faults. */
export function unlessRefused<T>(parse: () => T, refusal: ErrorClass = WireError): T | undefined {
  try {
    return parse();
  } catch (error) {
    if (error instanceof refusal) return undefined;
    throw error;
  }
}

export interface Codec<Wire, Value> {
  readonly decode: (wire: Wire) => Value | undefined;
  readonly encode: (value: Value) => Wire;
  /** The error with which `decode` refuses its input. The default is the WireError of proto/bytes.ts. */
  readonly refusal?: ErrorClass;
  /** Gives the same form to values that mean the same, such as an absent list and an empty one. */
  readonly normalize?: (value: Value) => unknown;
}

/** Checks that a decoded value can be encoded, and that this encoding decodes to the same value. */
export function checkRoundTrip<Wire, Value>(codec: Codec<Wire, Value>, wire: Wire): Value | undefined {
  const { decode, encode, refusal, normalize = (value: Value): unknown => value } = codec;
  const value = unlessRefused(() => decode(wire), refusal);
  if (value === undefined) return undefined;

  const again = decode(encode(value));
  deepStrictEqual(again === undefined ? again : normalize(again), normalize(value));
  return value;
}

export function checkAtMost(what: string, actual: number, limit: number): void {
  if (!(actual <= limit)) throw new Error(`${what}: ${actual} exceeds the limit of ${limit}`);
}
