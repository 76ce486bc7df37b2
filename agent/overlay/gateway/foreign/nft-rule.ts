/**
 * Evaluates the expressions of one nftables rule for a probe, as the kernel would, with registers whose bytes
 * may be unknown.
 */
import { ipToBytes } from '../../../../proto/address.ts';
import { interfaceIndex } from '../../../platform/io/ifreq.ts';
import { attributeMap, networkU32, textOf, u32Bytes } from '../../../platform/io/netlink/netlink.ts';
import type { Attributes } from '../../../platform/io/netlink/netlink.ts';
import {
  NFT_NAME_BYTES,
  NFT_VERDICT,
  nftLookup,
  nftName,
  nftVerdict,
} from '../../../platform/io/netfilter/nft-ruleset.ts';
import type { NftRule, NftTable, NftVerdict } from '../../../platform/io/netfilter/nft-ruleset.ts';
import { TARGET_VERDICTS, matchExtension } from './probe.ts';
import type { Action, Match, Probe, Step } from './probe.ts';

/** An undefined byte is unknown. */
type Bytes = (number | undefined)[];

const META = {
  protocol: 1,
  iif: 4,
  oif: 5,
  iifname: 6,
  oifname: 7,
  nfproto: 15,
  l4proto: 16,
  oifkind: 27,
} as const;
const CT = { state: 0, direction: 1, status: 2, destinationPort: 12 } as const;
const CT_STATE = { established: 2, new: 8 } as const;
const CT_STATUS = { seenReply: 0x02, confirmed: 0x08, snat: 0x10, dnat: 0x20 } as const;
const [NETWORK_HEADER, TRANSPORT_HEADER] = [1, 2];
/** Offsets in the IP header. */
const HEADERS = {
  4: { protocol: 9, source: 12, destination: 16 },
  6: { protocol: 6, source: 8, destination: 24 },
} as const;
const [VERDICT_REGISTER, REGISTER_BYTES] = [0, 80];
/** Indexed by the NFT_CMP_… operator. Each function takes the sign of the byte comparison. */
const COMPARISONS: readonly ((sign: number) => boolean)[] = [
  (sign) => sign === 0,
  (sign) => sign !== 0,
  (sign) => sign < 0,
  (sign) => sign <= 0,
  (sign) => sign > 0,
  (sign) => sign >= 0,
];

/** Undefined if the rule does not match, or has no verdict. */
export function evaluateRule(table: NftTable, rule: NftRule, probe: Probe): Step | undefined {
  const machine = new Machine(table, probe);
  let isCertain = true;
  for (const { name, data } of rule.expressions) {
    const match = machine.run(name, data);
    if (match === 'no') return undefined;
    isCertain &&= match === 'yes';
    if (machine.action !== undefined) return { isCertain, action: machine.action };
  }
  return undefined;
}

class Machine {
  action: Action | undefined;
  readonly #table: NftTable;
  readonly #probe: Probe;
  readonly #registers: Bytes = unknown(REGISTER_BYTES);

  constructor(table: NftTable, probe: Probe) {
    this.#table = table;
    this.#probe = probe;
  }

  run(name: string, data: Attributes): Match {
    const number = (type: number): number | undefined => networkU32(data.get(type));
    const value = (type: number): Uint8Array => attributeMap(data.get(type)).get(1) ?? new Uint8Array();
    switch (name) {
      case 'counter':
      case 'log':
        return 'yes';
      case 'meta':
        return this.#store(number(1), metaOf(number(2), this.#probe));
      case 'ct':
        return this.#store(number(1), connectionOf(number(2), data.get(3)?.[0] === 0, this.#probe));
      case 'payload':
        return this.#store(number(1), payloadOf(number(2), number(3) ?? 0, number(4) ?? 0, this.#probe));
      case 'bitwise': {
        const [mask, xor] = [value(4), value(5)];
        if (mask.length === 0) return this.#store(number(2), undefined);
        const masked = this.#load(number(1), mask.length).map((byte, i) =>
          byte === undefined && mask[i] !== 0 ? undefined : ((byte ?? 0) & mask[i]!) ^ xor[i]!,
        );
        return this.#store(number(2), masked);
      }
      case 'cmp':
        return compare(this.#load(number(1), value(3).length), number(2) ?? 0, value(3));
      case 'range': {
        const bytes = known(this.#load(number(1), value(3).length));
        if (bytes === undefined) return 'maybe';
        const isInside = Buffer.compare(bytes, value(3)) >= 0 && Buffer.compare(bytes, value(4)) <= 0;
        return isInside === (number(2) === 0) ? 'yes' : 'no';
      }
      case 'lookup':
        return this.#lookUp(textOf(data.get(1)), number(2), number(3), number(5) === 1);
      case 'immediate':
        if (number(1) !== VERDICT_REGISTER) return this.#store(number(1), [...value(2)]);
        return this.#decide(actionOf(nftVerdict(data.get(2))));
      case 'reject':
        return this.#decide('drop');
      case 'match':
        return matchExtension(textOf(data.get(1)), number(2) ?? 0, data.get(3) ?? Buffer.of(), this.#probe);
      case 'target':
        return this.#decide(TARGET_VERDICTS[textOf(data.get(1))]);
      case 'queue':
        return this.#decide('unknown');
      case 'nat':
      case 'redir':
        return this.#decide('translate');
      default:
        this.#registers.fill(undefined);
        return 'maybe';
    }
  }

  #decide(action: Action | undefined): Match {
    this.action = action;
    return 'yes';
  }

  #lookUp(set: string, source: number | undefined, target: number | undefined, isInverted: boolean): Match {
    const found = nftLookup(this.#table, set, (length) => known(this.#load(source, length)));
    if (target === VERDICT_REGISTER && found !== 'missing')
      this.action = found === 'unknown' ? 'unknown' : actionOf(nftVerdict(found.data));
    else this.#store(target, undefined);
    if (found === 'unknown') return 'maybe';
    return (found === 'missing') === isInverted ? 'yes' : 'no';
  }

  #load(register: number | undefined, length: number): Bytes {
    const at = offsetOf(register ?? 1);
    return this.#registers.slice(at, at + length);
  }

  /**
   * Writes a register. An expression without a target register modifies the packet and is ignored. `bytes` is
   * undefined for an unknown value of unknown length.
   */
  #store(register: number | undefined, bytes: Bytes | undefined): Match {
    if (register === undefined) return 'yes';
    const at = offsetOf(register);
    const padded =
      bytes === undefined ? unknown(NFT_NAME_BYTES) : [...bytes, 0, 0, 0].slice(0, (bytes.length + 3) & ~3);
    this.#registers.splice(at, padded.length, ...padded);
    return 'yes';
  }
}

/** Registers 1 to 4 have 16 bytes. Registers 8 to 23 are the same memory in parts of 4 bytes. */
function offsetOf(register: number): number {
  return register < 8 ? register * 16 : (register - 4) * 4;
}

function unknown(length: number): Bytes {
  return Array.from({ length }, () => undefined);
}

function known(bytes: Bytes): Uint8Array | undefined {
  return bytes.every((byte) => byte !== undefined) ? Uint8Array.from(bytes) : undefined;
}

function compare(bytes: Bytes, operation: number, value: Uint8Array): Match {
  const whole = known(bytes);
  const differs = operation <= 1 && bytes.some((byte, i) => byte !== undefined && byte !== value[i]);
  if (whole === undefined && !differs) return 'maybe';
  return COMPARISONS[operation]?.(whole === undefined ? 1 : Buffer.compare(whole, value)) === true
    ? 'yes'
    : 'no';
}

function actionOf(verdict: NftVerdict | undefined): Action | undefined {
  if (verdict === undefined || verdict.code === NFT_VERDICT.continue) return undefined;
  if (verdict.chain !== '') return { chain: verdict.chain, isGoto: verdict.code === NFT_VERDICT.goto };
  return verdict.code === NFT_VERDICT.drop
    ? 'drop'
    : verdict.code === NFT_VERDICT.return
      ? 'return'
      : 'accept';
}

function metaOf(key: number | undefined, { family, from, to, toKind, protocol }: Probe): Bytes | undefined {
  if (key === META.nfproto) return [family === 4 ? 2 : 10];
  if (key === META.protocol) return family === 4 ? [0x08, 0x00] : [0x86, 0xdd];
  if (key === META.l4proto) return [protocol];
  if (key === META.oifkind) return toKind === undefined ? undefined : [...nftName(toKind)];
  const name = key === META.iif || key === META.iifname ? from : to;
  if (name === undefined) return undefined;
  if (key === META.iif || key === META.oif) return [...u32Bytes(interfaceIndex(name) ?? 0)];
  if (key === META.iifname || key === META.oifname) return [...nftName(name)];
  return undefined;
}

/** `isOriginal` tells whether the expression reads the original direction of the connection. */
function connectionOf(
  key: number | undefined,
  isOriginal: boolean,
  { connection }: Probe,
): Bytes | undefined {
  if (connection === undefined) return undefined;
  const { isReply, isDnat, originalPort: port } = connection;
  if (key === CT.destinationPort && isOriginal && port !== undefined) return [port >> 8, port & 0xff];
  if (key === CT.state) return [...u32Bytes(isReply ? CT_STATE.established : CT_STATE.new)];
  if (key === CT.direction) return [Number(isReply)];
  if (key !== CT.status) return undefined;
  const reply = CT_STATUS.seenReply | CT_STATUS.confirmed | (isDnat ? 0 : CT_STATUS.snat);
  return [...u32Bytes((isReply ? reply : 0) | (isDnat ? CT_STATUS.dnat : 0))];
}

function payloadOf(base: number | undefined, offset: number, length: number, probe: Probe): Bytes {
  const { family, protocol, source, destination, destinationPort: port } = probe;
  const header = unknown(40);
  const put = (at: number, bytes: Iterable<number> = []): void =>
    [...bytes].forEach((byte, i) => (header[at + i] = byte));
  if (base === NETWORK_HEADER) {
    put(HEADERS[family].protocol, [protocol]);
    put(HEADERS[family].source, ipToBytes(source ?? ''));
    put(HEADERS[family].destination, ipToBytes(destination ?? ''));
  } else if (base === TRANSPORT_HEADER && port !== undefined) put(2, [port >> 8, port & 0xff]);
  return Array.from({ length }, (_, i) => header[offset + i]);
}
