/** Sends and receives a member's admissions, revocations and invitations, one in each message. */
import { fromHex, toHex } from '../bytes.ts';
import { openRevocation } from '../state/trust/revocation.ts';
import type { Revocation } from '../state/trust/revocation.ts';
import { openAdmission } from './admission.ts';
import { hashOfLines } from './cluster-view.ts';
import type { EnrolmentDeps } from './interface.ts';
import { decodeInvitation, encodeInvitation } from './invitation.ts';
import type { Ledger } from './ledger.ts';
import type { Message } from './messages.ts';
import { emptyLists } from './roster.ts';
import type { Lists } from './roster.ts';

/** The founder's admission comes first. */
export function listMessages({ state }: EnrolmentDeps, { admissions, invitations }: Ledger): Message[] {
  return [
    ...Array.from(admissions.keys(), (hex): Message => ({ type: 'admission', bytes: fromHex(hex) })),
    ...state.revocations.list().map(({ bytes }): Message => ({ type: 'revocation', bytes })),
    ...Array.from(invitations.values(), (each): Message => ({
      type: 'invitation',
      bytes: encodeInvitation(each),
    })),
  ];
}

/** A hash of the lists. It is equal on two hosts that need not exchange anything. */
export function listsHash({ crypto, state }: EnrolmentDeps, { admissions, invitations }: Ledger): string {
  return hashOfLines(crypto, [
    ...admissions.keys(),
    ...state.revocations.list().map(({ bytes }) => toHex(bytes)),
    ...Array.from(invitations.values(), ({ id, isClosed }) => (isClosed ? `${id} closed` : id)),
  ]);
}

export class ListReader {
  readonly lists: Lists = emptyLists();
  readonly #deps: EnrolmentDeps;
  readonly #known: Ledger | undefined;
  readonly #knownRevocations: ReadonlyMap<string, Revocation>;

  /** Signatures that this host has verified before are not verified again. */
  constructor(deps: EnrolmentDeps, known: Ledger | undefined) {
    this.#deps = deps;
    this.#known = known;
    this.#knownRevocations = new Map(deps.state.revocations.list().map((each) => [toHex(each.bytes), each]));
  }

  /** False if the message is not part of a list. Throws WireError. */
  take(message: Message): boolean {
    if (!('bytes' in message)) return false;
    const { verifier } = this.#deps;
    const { type, bytes } = message;
    const { admissions, revocations, invitations } = this.lists;
    if (type === 'admission')
      admissions.push(this.#known?.admissions.get(toHex(bytes)) ?? openAdmission(bytes, verifier));
    else if (type === 'revocation')
      revocations.push(this.#knownRevocations.get(toHex(bytes)) ?? openRevocation(bytes, verifier));
    else if (type === 'invitation') invitations.push(decodeInvitation(bytes));
    else return false;
    return true;
  }
}
