/** Checks the round trips of tokens, and of the messages of the enrolment stream with their contents. */
import { match, ok } from 'node:assert';
import { ByteWriter, fromHex, toHex } from '../../proto/bytes.ts';
import { decodeAdmission } from '../../proto/enrolment/admission.ts';
import { checkpointHex, decodeCheckpoint } from '../../proto/enrolment/checkpoint.ts';
import { EnrolmentError } from '../../proto/enrolment/interface.ts';
import { decodeInvitation, encodeInvitation } from '../../proto/enrolment/invitation.ts';
import { decodeMessage, encodeMessage } from '../../proto/enrolment/messages.ts';
import { encodeToken, isToken, parseToken, redactToken } from '../../proto/enrolment/token.ts';
import type { Token } from '../../proto/enrolment/token.ts';
import { crc32 } from '../../proto/memberlist/crc32.ts';
import { decodeSurvey, encodeSurvey } from '../../proto/networks/admission.ts';
import { openRevocation } from '../../proto/state/trust/revocation.ts';
import { cheapIdentity } from '../sim/cheap-identity.ts';
import { checkRoundTrip, unlessRefused } from './checks.ts';

const { crypto, verifier } = cheapIdentity('');

/** With an odd option, the body is a token's content and gets a valid checksum. Otherwise it is text. */
export function tokenOf(option: number, body: Uint8Array): string {
  if ((option & 1) === 0) return Buffer.from(body).toString();

  const bytes = new ByteWriter().raw(body).u32(crc32(body)).finish();
  return `ovd1.${Buffer.from(bytes).toString('base64url')}`;
}

export function checkToken(text: string): void {
  const normalize = (token: Token): unknown => ({ ...token, secret: toHex(token.secret.reveal()) });
  const token = checkRoundTrip(
    { decode: parseToken, encode: encodeToken, refusal: EnrolmentError, normalize },
    text,
  );

  ok(token === undefined || isToken(text), 'a valid token is taken for a host name');
  match(redactToken(crypto, text), /^ovd1\.([0-9a-f]{8})?…$/);
}

export function checkMessage(wire: Uint8Array): unknown {
  const message = checkRoundTrip({ decode: decodeMessage, encode: encodeMessage }, wire);
  if (message === undefined || !('bytes' in message)) return undefined;

  const { type, bytes } = message;
  switch (type) {
    case 'admission':
      return checkRoundTrip({ decode: decodeAdmission, encode: ({ hex }) => fromHex(hex) }, bytes);
    case 'revocation':
      return unlessRefused(() => openRevocation(bytes, { ...verifier, verify: () => true }));
    case 'invitation':
    case 'secret':
    case 'worker-secret':
      return checkRoundTrip({ decode: decodeInvitation, encode: encodeInvitation }, bytes);
    case 'survey':
      return checkRoundTrip({ decode: decodeSurvey, encode: encodeSurvey }, [bytes]);
    case 'checkpoint':
      return checkRoundTrip(
        {
          decode: (encoded) => decodeCheckpoint(crypto, encoded),
          encode: (checkpoint) => fromHex(checkpointHex(checkpoint)),
        },
        bytes,
      );
    default:
      return undefined;
  }
}
