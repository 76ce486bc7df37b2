/**
 * Reads an input of the fuzzer as a script for a stateful target, and writes seeds in the same form:
 *
 *   u8 variant · steps, with SEPARATOR between them
 *   step = u8 kind · u8 option · body
 *
 * Any bytes are a script. Steps have a separator instead of a length, so a mutation that inserts or deletes
 * bytes leaves the other steps intact.
 */
export interface Step<Kind extends string> {
  readonly kind: Kind;
  /** Selects a sender, a table or a duration, depending on the kind. */
  readonly option: number;
  readonly body: Uint8Array;
}

export type SeedStep<Kind extends string> = readonly [
  kind: Kind,
  option?: number,
  body?: Uint8Array | string,
];

export interface Script<Kind extends string> {
  /** Selects the configuration of the host under test. */
  readonly variant: number;
  readonly steps: readonly Step<Kind>[];
}

/** With this variant, a target runs only its decoders. That is many times as fast as setting up a host. */
export const DECODERS_ONLY = 0xff;

const SEPARATOR = Buffer.from('a55ac33c', 'hex');
const STEPS_MAX = 64;

export class ScriptFormat<Kind extends string> {
  readonly #kinds: readonly Kind[];

  constructor(kinds: readonly Kind[]) {
    this.#kinds = kinds;
  }

  read(input: Uint8Array): Script<Kind> {
    const bytes = Buffer.from(input);
    const steps: Step<Kind>[] = [];

    for (let start = 1; start < bytes.length && steps.length < STEPS_MAX;) {
      const separatorAt = bytes.indexOf(SEPARATOR, start);
      const end = separatorAt < 0 ? bytes.length : separatorAt;
      const step = bytes.subarray(start, end);
      const [kind = 0, option = 0] = step;
      steps.push({ kind: pick(this.#kinds, kind), option, body: new Uint8Array(step.subarray(2)) });
      start = end + SEPARATOR.length;
    }

    return { variant: bytes[0] ?? 0, steps };
  }

  write(variant: number, steps: readonly SeedStep<Kind>[]): Uint8Array {
    const parts = steps.flatMap(([kind, option = 0, body = '']) => [
      SEPARATOR,
      Uint8Array.of(this.#kinds.indexOf(kind), option),
      Buffer.from(body),
    ]);
    return Buffer.concat([Uint8Array.of(variant), ...parts.slice(1)]);
  }

  /** Adds a seed for the decoders alone for each step that has a body, unless a similar step has one. */
  withDecoderSeeds(seeds: readonly Uint8Array[]): Uint8Array[] {
    const steps = seeds.flatMap((seed) => this.read(seed).steps).filter(({ body }) => body.length > 0);
    const shapeOf = ({ kind, option, body }: Step<Kind>): string =>
      `${kind} ${option} ${body[0]} ${body.length >> 5}`;
    const distinct = new Map(steps.map((step) => [shapeOf(step), step])).values();

    const added = Array.from(distinct, ({ kind, option, body }) =>
      this.write(DECODERS_ONLY, [[kind, option, body]]),
    );
    return [...seeds, ...added];
  }
}

/** Selects one of the choices with any number. */
export function pick<T>(choices: readonly T[], number: number): T {
  return choices[number % choices.length]!;
}

/** Cuts a stream into chunks of this size. The size 0 leaves it whole. */
export function* chunksOf(bytes: Uint8Array, chunkBytes: number): Generator<Uint8Array> {
  const size = chunkBytes === 0 ? bytes.length : chunkBytes;
  for (let at = 0; at < bytes.length; at += size) yield bytes.subarray(at, at + size);
}
