/**
 * Fuzzes membership. A stranger sends raw packets and streams. A member has the cluster's label and key, so
 * the target wraps its plaintext as a real sender would.
 */
import { deepStrictEqual, equal } from 'node:assert';
import { readFileSync, readdirSync } from 'node:fs';
import { encodeText, fromHex } from '../../../proto/bytes.ts';
import type { Address } from '../../../proto/env.ts';
import { wrapCompressed } from '../../../proto/memberlist/compress.ts';
import { encryptBlock, openBlock } from '../../../proto/memberlist/encrypted-block.ts';
import type { Encryptor } from '../../../proto/memberlist/encrypted-block.ts';
import { Keyring } from '../../../proto/memberlist/keyring.ts';
import { lzwDecode, lzwEncode } from '../../../proto/memberlist/lzw.ts';
import { decodeMessage, encodeMessage } from '../../../proto/memberlist/messages.ts';
import type { Message } from '../../../proto/memberlist/messages.ts';
import { encryptPacket, openPacket } from '../../../proto/memberlist/packet.ts';
import { encryptFrame } from '../../../proto/memberlist/stream-frame.ts';
import { encodeStream } from '../../../proto/memberlist/stream-message.ts';
import { StreamParser } from '../../../proto/memberlist/stream-parser.ts';
import type { StreamMessage } from '../../../proto/memberlist/stream-parser.ts';
import { WireError } from '../../../proto/memberlist/wire-error.ts';
import { Lag } from '../../../proto/lag.ts';
import { SeededRng } from '../../../proto/rng.ts';
import type { EncryptionMode } from '../../../proto/swim/encryption.ts';
import { announcedKeys, decodeMeta, encodeMeta, shownAddress } from '../../../proto/swim/meta.ts';
import { relocatedMeta } from '../../../proto/swim/relocation.ts';
import { Swim } from '../../../proto/swim/swim.ts';
import { NO_BYTES, concat } from '../../../proto/tunnel/crypto.ts';
import { plainVectors } from '../../golden/memberlist-vectors.ts';
import { keyOfByte } from '../../proto/keyring/keys.ts';
import { fakeSigner } from '../../proto/state/fake-identity.ts';
import { cheapAead } from '../../sim/cheap-aead.ts';
import type { Target } from '../catalogue.ts';
import { checkAtMost, checkRoundTrip, unlessRefused } from '../checks.ts';
import { DECODERS_ONLY, ScriptFormat, chunksOf, pick } from '../script.ts';
import type { SeedStep, Step } from '../script.ts';

const KINDS = [
  'raw packet',
  'packet',
  'raw stream',
  'stream',
  'response',
  'more data',
  'end',
  'wait',
  'command',
  'meta',
] as const;
type Kind = (typeof KINDS)[number];
const FORMAT = new ScriptFormat(KINDS);

const VARIANTS: readonly { readonly mode: EncryptionMode; readonly label: string }[] = [
  { mode: 'off', label: '' },
  { mode: 'required', label: '' },
  { mode: 'transition', label: 'blue' },
];
/** The bits of a step's option. The two lowest select the sender. */
const OPTION = { crc: 4, compressed: 8, padded: 16, secondKey: 32, inChunks: 64 } as const;

const at = (host: number): Address => ({ ip: `10.0.0.${host}`, port: 7946 });
const SENDERS = [at(2), at(3), at(9), { ip: '2001:db8::9', port: 7946 }];
const KEYS = [keyOfByte(1), keyOfByte(2)];
const META = { stateProtocolMin: 1, stateProtocolMax: 1, epoch: 1n };
const LONGEST_NAME = 'n'.repeat(512);
const MEMBERS_MAX = 16;
const PACKET_MAX_BYTES = 1_400;
/** The wait of one step, and of all steps together. */
const WAIT_UNIT_MS = 250;
const END_MS = 90_000;

const COMMANDS: readonly ((swim: Swim, now: number) => void)[] = [
  (swim, now) => swim.join(now, [at(2)]),
  (swim, now) => swim.setSeeds(now, [at(9)]),
  (swim, now) => swim.ping(now, 'b', 500, () => {}),
  (swim, now) => swim.setBans(now, [{ name: 'c', addr: at(3) }]),
  (swim, now) => swim.sendUserReliable(now, at(2), Uint8Array.of(1)),
  (swim, now) => swim.leave(now),
];

function alive(node: string, host: number, meta: Uint8Array, incarnation = 1): Uint8Array {
  const vsn = Uint8Array.of(1, 5, 2, 0, 0, 0);
  const addr = Uint8Array.of(10, 0, 0, host);
  return encodeMessage({ type: 'alive', node, addr, port: 7946, incarnation, meta, vsn });
}

/** The host "me", which knows the members "b" and "c". */
class GossipHost {
  readonly #swim: Swim;
  readonly #mode: EncryptionMode;
  readonly #label: Uint8Array;
  #now = 1_000;
  #lastAcceptedId = 0;
  #lastDialledId = 1;
  #currentId = 0;

  constructor(variant: number) {
    const { mode, label } = pick(VARIANTS, variant);
    this.#mode = mode;
    this.#label = encodeText(label);
    this.#swim = new Swim(
      { name: 'me', addr: at(1), label, maxMembers: MEMBERS_MAX, meta: encodeMeta(META) },
      {
        rng: new SeededRng(1),
        lag: new Lag(),
        delegate: { localState: () => NO_BYTES, broadcasts: () => [], ackPayload: () => NO_BYTES },
        encryption: { aead: cheapAead, keyring: new Keyring(KEYS), mode, announcedKeys },
        // A member can sign any new address of its own.
        isSignedRelocation: (name) => name === 'b',
      },
    );

    this.#sendPacket(0, alive('b', 2, encodeMeta(META)));
    this.#sendPacket(1, alive('c', 3, NO_BYTES));
    this.#checkOutput();
  }

  perform(step: Step<Kind>): void {
    this.#handle(step);
    this.#checkOutput();
  }

  checkState(): void {
    const members = this.#swim.members();
    checkAtMost('the number of members', members.length, MEMBERS_MAX);
    for (const member of members) shownAddress(member);

    const { name, addr } = this.#swim.self;
    deepStrictEqual({ name, addr }, { name: 'me', addr: at(1) });
  }

  #handle({ kind, option, body }: Step<Kind>): void {
    const swim = this.#swim;
    switch (kind) {
      case 'raw packet':
        return swim.handleDatagram(this.#now, body, pick(SENDERS, option));
      case 'packet':
        return this.#sendPacket(option, body);
      case 'raw stream':
        return this.#openStream(option, body);
      case 'stream':
        return this.#openStream(option, concat(this.#labelHeader(), this.#wrapStream(option, body)));
      case 'response':
        this.#currentId = this.#lastDialledId;
        return this.#write(option, this.#wrapStream(option, body));
      case 'more data':
        return this.#write(option, body);
      case 'end':
        return swim.handleStreamEnd(this.#now, this.#currentId, option === 0 ? undefined : 'reset');
      case 'wait':
        return this.#wait(option * WAIT_UNIT_MS);
      case 'command':
        return pick(COMMANDS, option)(swim, this.#now);
      case 'meta':
        return this.#sendPacket(0, alive('b', 2 + (option & 8), body, 2 + (option & 7)));
    }
  }

  #encryptor(option: number): Encryptor | undefined {
    if (this.#mode === 'off') return undefined;

    const key = KEYS[option & OPTION.secondKey ? 1 : 0]!;
    return { aead: cheapAead, key, nonce: () => new Uint8Array(12), version: option & OPTION.padded ? 0 : 1 };
  }

  #labelHeader(): Uint8Array {
    return encryptPacket([NO_BYTES], false, { label: this.#label, compress: false });
  }

  #sendPacket(option: number, plain: Uint8Array): void {
    const message = option & OPTION.compressed ? wrapCompressed(plain) : plain;
    const checked = encryptPacket([message], (option & OPTION.crc) !== 0, {
      label: NO_BYTES,
      compress: false,
    });
    const encryptor = this.#encryptor(option);
    const block = encryptor === undefined ? checked : encryptBlock(encryptor, this.#label, checked);
    this.#swim.handleDatagram(this.#now, concat(this.#labelHeader(), block), pick(SENDERS, option));
  }

  #wrapStream(option: number, plain: Uint8Array): Uint8Array {
    const message = option & OPTION.compressed ? wrapCompressed(plain) : plain;
    const encryptor = this.#encryptor(option);
    return encryptor === undefined ? message : encryptFrame(encryptor, this.#label, message);
  }

  #openStream(option: number, bytes: Uint8Array): void {
    this.#lastAcceptedId += 2;
    this.#currentId = this.#lastAcceptedId;
    this.#swim.handleStreamOpen(this.#now, this.#currentId, { ...pick(SENDERS, option), port: 40_000 });
    this.#write(option, bytes);
  }

  #write(option: number, bytes: Uint8Array): void {
    for (const chunk of chunksOf(bytes, option & OPTION.inChunks ? 7 : 0))
      this.#swim.handleStreamData(this.#now, this.#currentId, chunk);
  }

  #wait(ms: number): void {
    const endMs = Math.min(this.#now + ms, END_MS);
    while (this.#swim.nextDeadline() <= endMs) {
      this.#now = Math.max(this.#now, this.#swim.nextDeadline());
      this.#swim.handleDeadline(this.#now);
      this.#checkOutput();
    }
    this.#now = endMs;
  }

  /** Every packet must fit the path, and other members must be able to read it. */
  #checkOutput(): void {
    const swim = this.#swim;
    const decrypt = (block: Uint8Array, aad: Uint8Array): Uint8Array =>
      unlessRefused(() => openBlock(cheapAead, KEYS, aad, block), WireError)?.plain ?? block;

    for (let out = swim.pollTransmit(); out !== undefined; out = swim.pollTransmit()) {
      checkAtMost('the size of a packet', out.bytes.length, PACKET_MAX_BYTES);
      equal(out.to.port > 0, true, 'nothing can be sent to port 0');
      const { parts } = openPacket(out.bytes, this.#label, this.#mode === 'off' ? undefined : decrypt);
      for (const part of parts) decodeMessage(part);
    }

    for (let action = swim.pollStream(); action !== undefined; action = swim.pollStream()) {
      if (action.type !== 'dial') continue;
      this.#lastDialledId = action.id;
      swim.handleStreamConnect(this.#now, action.id);
    }

    while (swim.pollEvent() !== undefined);
  }
}

function checkDecoders({ kind, body }: Step<Kind>): void {
  if (kind === 'packet' || kind === 'raw packet') checkPacket(body);
  else if (kind === 'meta') checkRoundTrip({ decode: decodeMeta, encode: encodeMeta }, body);
  else if (body.length > 0) checkStream(body);
}

function checkPacket(plain: Uint8Array): void {
  const parts = unlessRefused(() => openPacket(plain, NO_BYTES).parts, WireError) ?? [];
  for (const part of parts)
    checkRoundTrip({ decode: decodeMessage, encode: encodeMessage, refusal: WireError }, part);

  if (plain.length > 0) deepStrictEqual(lzwDecode(lzwEncode(plain), plain.length), plain);
}

function checkStream(plain: Uint8Array): void {
  checkRoundTrip<Uint8Array, StreamMessage>(
    {
      decode: (bytes) => new StreamParser(NO_BYTES).push(bytes),
      encode: (message) => encodeStream(message, NO_BYTES),
      refusal: WireError,
      // Small numbers have only one form.
      normalize: (message) => ({ ...message, signedInts: false }),
    },
    plain,
  );
}

/** The captures of Go's memberlist without their CRC, and the inputs that have failed in earlier tests. */
function capturedSteps(): SeedStep<Kind>[] {
  const captures = plainVectors().filter(({ label, hex }) => label === '' && hex.length < 2_000);
  const oneOfEachShape = new Map(
    captures.map((each) => [`${each.layers.join()} ${each.hex.length >> 6}`, each]),
  );
  const directory = 'test/corpus/memberlist';

  return [
    ...[...oneOfEachShape.values()].map(({ via, hex }): SeedStep<Kind> => {
      return [via === 'udp' ? 'packet' : 'stream', 0, fromHex(hex.replace(/^0c.{8}/, ''))];
    }),
    ...readdirSync(directory).map((file): SeedStep<Kind> => {
      const bytes = fromHex(readFileSync(`${directory}/${file}`, 'utf8').trim());
      return [file.endsWith('.udp.hex') ? 'raw packet' : 'raw stream', 2, bytes];
    }),
  ];
}

/** Conversations about the members that the host knows. */
function conversations(): SeedStep<Kind>[][] {
  const packet = (message: Message): SeedStep<Kind> => ['packet', 0, encodeMessage(message)];
  const source = { sourceAddr: Uint8Array.of(10, 0, 0, 2), sourceNode: 'b', sourcePort: 7946 };
  const nodes = ['b', 'c', 'd', 'me'].map((name, state) => {
    const addr = Uint8Array.of(10, 0, 0, 2 + state);
    return {
      name,
      state,
      addr,
      port: 7946,
      incarnation: 3,
      meta: null,
      vsn: Uint8Array.of(1, 5, 2, 0, 0, 0),
    };
  });
  const stream = (message: StreamMessage): Uint8Array => encodeStream(message, NO_BYTES);
  const pushPull = stream({ type: 'pushPull', join: true, nodes, userState: NO_BYTES, signedInts: false });
  const ack = { type: 'ack', seqNo: 1, payload: Uint8Array.of(1) } as const;
  const target = Uint8Array.of(10, 0, 0, 3);
  const meta = {
    ...META,
    vtep: at(2),
    localIp: '192.168.1.2',
    routerIp: '2001:db8::1',
    zone: 'a',
    capabilities: 0xffff,
    sourcePorts: [50_000],
    fastPathPort: 4799,
    keys: KEYS.map(({ fingerprint }) => fingerprint),
    version: '1.0.0',
  };

  return [
    ...['b', 'me'].flatMap((node) =>
      (['suspect', 'dead'] as const).map((type): SeedStep<Kind>[] => [
        packet({ type, node, from: 'b', incarnation: 1 }),
        ['wait', 40],
        ['packet', OPTION.crc | OPTION.compressed, alive(node, 7, NO_BYTES, 2)],
      ]),
    ),
    [packet({ type: 'ping', node: 'me', seqNo: 1, ...source })],
    [
      packet({ type: 'indirectPing', node: 'c', target, port: 7946, seqNo: 1, nack: true, ...source }),
      packet(ack),
    ],
    [
      ['command', 2],
      packet(ack),
      ['wait', 7],
      packet({ type: 'nack', seqNo: 2 }),
      ['response', 0, stream(ack)],
    ],
    [['stream', OPTION.inChunks | OPTION.padded, pushPull], ['end']],
    [['stream', 0, stream({ type: 'ping', node: 'me', seqNo: 1, ...source })]],
    [['command', 0], ['response', OPTION.compressed, pushPull], ['end'], ['wait', 4]],
    [
      ['command', 3],
      ['packet', 1, alive('c', 3, NO_BYTES, 2)],
      ['stream', 1, pushPull],
    ],
    [
      ['packet', 0, alive(LONGEST_NAME, 9, new Uint8Array(512))],
      packet({ type: 'suspect', node: LONGEST_NAME, from: LONGEST_NAME, incarnation: 1 }),
      ['wait', 20],
    ],
    [
      ['packet', 0, alive('d', 9, new Uint8Array(2_048))],
      ['wait', 20],
    ],
    [
      ['meta', 0, encodeMeta(meta)],
      ['wait', 4],
    ],
    [
      ['meta', 8, relocatedMeta(fakeSigner('b'), 'b', META, at(10), at(10))],
      ['wait', 4],
    ],
  ];
}

export function open(): Target {
  return {
    seeds: () =>
      FORMAT.withDecoderSeeds([
        ...capturedSteps().map((step) => FORMAT.write(0, [step])),
        ...conversations().flatMap((steps) => VARIANTS.map((_, variant) => FORMAT.write(variant, steps))),
      ]),
    run(input) {
      const { variant, steps } = FORMAT.read(input);
      for (const step of steps) checkDecoders(step);
      if (variant === DECODERS_ONLY) return;

      const host = new GossipHost(variant);
      for (const step of steps) host.perform(step);
      host.checkState();
    },
  };
}
