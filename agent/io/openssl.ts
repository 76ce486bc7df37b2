/**
 * AES-256-GCM by the OpenSSL inside Node, through koffi: in place in WASM memory, two calls a packet.
 *
 * The TLS form of its AEAD interface (OSSL_CIPHER_PARAM_AEAD_TLS1_AAD, EVP_EncryptInit(3)) is the only one that needs no call for
 * the nonce: a context steps it by itself, four zero bytes and a counter from 0, as Noise counts (Noise §12). The buffer is
 * [counter 8][text][tag 16]; sealing writes the counter, opening reads it. The additional data are passed by a parameter that is made once, which
 * saves a tenth against EVP_CIPHER_CTX_ctrl. node:crypto takes seven times as long.
 *
 * A context belongs to one thread at a time, whichever made it. Its key lies in OpenSSL's heap and nowhere else.
 */
import { koffi } from './ffi.ts';
import { addressOf } from './libc.ts';

const EVP_CTRL_AEAD_SET_IV_FIXED = 0x12;
const AAD_BYTES = 13;
const IV_FIXED_BYTES = 4;
const IV_BYTES = 12;
/** As the length of SET_IV_FIXED: take all of the nonce, and step it from there. */
const WHOLE_IV = -1;
export const KEY_BYTES = 32;

type New = () => number | bigint;
type Init = (ctx: number, cipher: number, engine: number, key: Uint8Array, iv: null) => number;
type Control = (ctx: number, type: number, argument: number, bytes: Uint8Array) => number;
type SetParams = (ctx: number, params: number) => number;
type CipherAt = (ctx: number, to: number, from: number, length: number) => number;

export interface OpenSsl {
  /** A context that seals under this key, counting from 0; throws when OpenSSL refuses. */
  sealer(key: Uint8Array): number;
  opener(key: Uint8Array): number;
  free(context: number): void;
  /** The first 13 bytes are the additional data of the next `run`. */
  readonly aad: Int32Array;
  /** Seals or opens `bytes` bytes at `at`, counter and tag included. False: bad tag. */
  run(context: number, at: number, bytes: number): boolean;
}

const AAD_KEY = Buffer.from('tlsaad\0');
const OCTET_STRING = 5;
/** key, type, data, size, size returned. */
const PARAM_WORDS = 5;
/** What OpenSSL is given by address: not to be collected. */
const kept: Uint8Array[] = [];

let loaded: OpenSsl | undefined | null = null;

/** undefined where Node does not export OpenSSL's functions. */
export function loadOpenSsl(): OpenSsl | undefined {
  if (loaded === null) loaded = load();
  return loaded;
}

function load(): OpenSsl | undefined {
  try {
    return bindFunctions(koffi.load(null));
  } catch {
    return undefined;
  }
}

function bindFunctions(library: ReturnType<typeof koffi.load>): OpenSsl {
  const newContext: New = library.func('uintptr_t EVP_CIPHER_CTX_new()');
  const aes256Gcm: New = library.func('uintptr_t EVP_aes_256_gcm()');
  const free: (context: number) => void = library.func('void EVP_CIPHER_CTX_free(uintptr_t)');
  const initArguments = '(uintptr_t, uintptr_t, uintptr_t, void *, void *)';
  const encryptInit: Init = library.func(`int EVP_EncryptInit_ex${initArguments}`);
  const decryptInit: Init = library.func(`int EVP_DecryptInit_ex${initArguments}`);
  const control: Control = library.func('int EVP_CIPHER_CTX_ctrl(uintptr_t, int, int, void *)');
  const setParams: SetParams = library.func('int EVP_CIPHER_CTX_set_params(uintptr_t, uintptr_t)');
  const cipherAt: CipherAt = library.func('int EVP_Cipher(uintptr_t, uintptr_t, uintptr_t, uint)');

  const context = (init: Init, key: Uint8Array, length: number, iv: Uint8Array): number => {
    if (key.length !== KEY_BYTES) throw new RangeError('a session key has 32 bytes');
    const made = Number(newContext());
    const isReady =
      init(made, Number(aes256Gcm()), 0, key, null) === 1 &&
      control(made, EVP_CTRL_AEAD_SET_IV_FIXED, length, iv) === 1;
    if (isReady) return made;
    free(made);
    throw new Error('OpenSSL refuses AES-256-GCM');
  };

  const aad = new Int32Array(4);
  const params = aadParams(new Uint8Array(aad.buffer));
  const paramsAt = addressOf(params);
  return {
    aad,
    sealer: (key) => context(encryptInit, key, WHOLE_IV, new Uint8Array(IV_BYTES)),
    opener: (key) => context(decryptInit, key, IV_FIXED_BYTES, new Uint8Array(IV_FIXED_BYTES)),
    free,
    run: (ctx, at, bytes) => setParams(ctx, paramsAt) > 0 && cipherAt(ctx, at, at, bytes) >= 0,
  };
}

/** OSSL_PARAM[2] (OSSL_PARAM(3)): the additional data at `aad`, and the end. OpenSSL keeps neither. */
function aadParams(aad: Uint8Array): Uint8Array {
  kept.push(AAD_KEY, aad);
  const params = new BigUint64Array(2 * PARAM_WORDS);
  params.set([addressOf(AAD_KEY), OCTET_STRING, addressOf(aad), AAD_BYTES].map(BigInt));
  const bytes = new Uint8Array(params.buffer);
  kept.push(bytes);
  return bytes;
}
