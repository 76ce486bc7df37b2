/** Sends and receives a member's checkpoint, admissions, revocations and invitations. */
import { ByteWriter, fromHex, toHex } from '../bytes.ts';
import { openRevocation, revocationHex } from '../state/trust/revocation.ts';
import type { Revocation } from '../state/trust/revocation.ts';
import { openAdmission } from './admission.ts';
import { checkpointHex, decodeCheckpoint } from './checkpoint.ts';
import { checkpointLines, hashOfLines } from './cluster-view.ts';
import type { EnrolmentDeps } from './interface.ts';
import { decodeInvitation, encodeInvitation } from './invitation.ts';
import type { Ledger } from './ledger.ts';
import type { Age, Message } from './messages.ts';
import type { Lists } from './roster.ts';

const PART_BYTES = 60_000;

/** The founder's admission is the first of the admissions. */
export function listMessages({ state: { revocations } }: EnrolmentDeps, ledger: Ledger): Message[] {
  const { checkpoint, admissions, invitations } = ledger;
  const encoded = fromHex(checkpoint === undefined ? '' : checkpointHex(checkpoint));
  return [
    ...Array.from({ length: Math.ceil(encoded.length / PART_BYTES) }, (_, i): Message => ({
      type: 'checkpoint',
      bytes: encoded.subarray(i * PART_BYTES, (i + 1) * PART_BYTES),
    })),
    ...Array.from(admissions.keys(), (hex): Message => ({ type: 'admission', bytes: fromHex(hex) })),
    ...revocations.list().flatMap((each): Message[] => [
      { type: 'revocation', bytes: each.bytes },
      { type: 'age', ageMs: revocations.ages.of(each), heldForMs: revocations.heldForMs(each) },
    ]),
    ...Array.from(invitations.values(), (each): Message => ({
      type: 'invitation',
      bytes: encodeInvitation(each),
    })),
  ];
}

/** A hash of the lists. It is equal on two hosts that need not exchange anything. */
export function listsHash({ crypto, state }: EnrolmentDeps, ledger: Ledger): string {
  const { admissions, invitations } = ledger;
  return hashOfLines(crypto, [
    ...checkpointLines(ledger),
    ...admissions.keys(),
    ...state.revocations.list().map(revocationHex),
    ...Array.from(invitations.values(), ({ id, isClosed }) => (isClosed ? `${id} closed` : id)),
  ]);
}

export class ListReader {
  readonly #ages = new Map<Revocation, Age>();
  readonly #lists: Lists = { admissions: [], revocations: [], invitations: [], ages: this.#ages };
  readonly #checkpointParts: Uint8Array[] = [];
  readonly #deps: EnrolmentDeps;
  readonly #known: Ledger | undefined;
  readonly #knownRevocations: ReadonlyMap<string, Revocation>;

  /** Signatures that this host has verified before are not verified again. */
  constructor(deps: EnrolmentDeps, known: Ledger | undefined) {
    this.#deps = deps;
    this.#known = known;
    this.#knownRevocations = new Map(
      deps.state.revocations.list().map((each) => [revocationHex(each), each]),
    );
  }

  /** False if the message is not part of a list. Throws WireError. */
  take(message: Message): boolean {
    const last = this.#lists.revocations.at(-1);
    if (message.type === 'age' && last !== undefined) this.#ages.set(last, message);
    if (!('bytes' in message)) return message.type === 'age';
    const { verifier } = this.#deps;
    const { type, bytes } = message;
    const { admissions, revocations, invitations } = this.#lists;
    if (type === 'admission')
      admissions.push(this.#known?.admissions.get(toHex(bytes)) ?? openAdmission(bytes, verifier));
    else if (type === 'revocation')
      revocations.push(this.#knownRevocations.get(toHex(bytes)) ?? openRevocation(bytes, verifier));
    else if (type === 'invitation') invitations.push(decodeInvitation(bytes));
    else if (type === 'checkpoint') this.#checkpointParts.push(bytes);
    else return false;
    return true;
  }

  /** Call after the last message of the lists. Throws WireError. */
  finish(): Lists {
    const parts = this.#checkpointParts;
    if (parts.length === 0) return this.#lists;
    const joined = new ByteWriter();
    for (const part of parts) joined.raw(part);
    return { ...this.#lists, checkpoint: decodeCheckpoint(this.#deps.crypto, joined.finish()) };
  }
}
