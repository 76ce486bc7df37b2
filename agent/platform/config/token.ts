/** Join tokens as the user gives them: on the command line, or as a value of the option `join`. */
import { createHmac } from 'node:crypto';
import { EnrolmentError } from '../../../proto/enrolment/interface.ts';
import { isToken, parseToken, redactToken, tokenId } from '../../../proto/enrolment/token.ts';
import type { Address } from '../../../proto/env.ts';
import { OverlaydError } from '../base/errors.ts';

/**
 * The forms of a damaged token. Its body starts with an A, and its secret is in the characters 7 to 28 of the
 * body.
 */
const DAMAGED = [
  // No label of a host name has 64 characters (RFC 1035).
  /[^.]{64}/,
  // A placeholder from the manual, or a token that a message has shortened.
  /^ovd\d+\.[\w-]*(?:\u2026|\.\.\.)/,
  // Another version, or a dot or colon in the body.
  /^ovd\d+\.[\w-]{24}/,
  // A cut token with other text before it, or with a typo or capitals in its prefix.
  /(?:[Oo][Vv][Dd].?\W?|[Vv].?1\W)A[A-Za-f][\w-]{6,}(?![\w-]*\.\w)/,
  // A cut token without its prefix: the whole secret, in mixed case.
  /(?<![\w-])A[A-Za-f](?=[\w-]*[a-z][\d_-]*[A-Z])[\w-]{26}/,
];
/** The longest token with its line breaks and indentation, in characters. */
const WRAPPED_MAX = 1_024;
/** Client commands do not load the tunnel's crypto module, which is slow to start. */
const CRYPTO = {
  hmac: (key: Uint8Array, bytes: Uint8Array): Uint8Array => createHmac('sha256', key).update(bytes).digest(),
};

export interface TokenFacts {
  /** The ID of the invitation, and that of the cluster as users see it. */
  readonly id: string;
  readonly cluster: string;
  readonly addresses: readonly Address[];
}

/**
 * Whether the text is meant as a token, even if it is damaged. Such text is never printed or sent to a DNS
 * server.
 */
export function isTokenText(text: string): boolean {
  return isToken(text) || DAMAGED.some((form) => form.test(text));
}

/**
 * Finds the token in pasted text, such as the output of `overlayd invite`, even if line breaks have split it.
 * Without a valid token, it returns the text from the first prefix on, so that `readToken` names the fault.
 * Throws OverlaydError if there are several.
 */
export function findToken(text: string): string {
  const starts = Array.from(text.matchAll(/ovd1\./g), ({ index }) => index);
  const found = new Set(starts.flatMap((start) => tokenAt(text.slice(start, start + WRAPPED_MAX)) ?? []));
  if (found.size > 1)
    throw new OverlaydError('OVL_TOKEN_INVALID', `the text contains ${found.size} different tokens`, {
      hint: 'Pass only one of them.',
      exitCode: 2,
    });
  return [...found][0] ?? text.slice(starts[0]).trim();
}

/** Appends one piece after the other, until the checksum shows that the token is complete. */
function tokenAt(text: string): string | undefined {
  let token = '';
  for (const piece of (/^ovd1\.[\w\s-]*/.exec(text)?.[0] ?? '').split(/\s+/)) {
    token += piece;
    try {
      parseToken(token);
      return token;
    } catch (error) {
      if (!(error instanceof EnrolmentError)) throw error;
    }
  }
  return undefined;
}

/** The public parts of a token. `where` names the source for the error message. Throws OverlaydError. */
export function readToken(text: string, where?: string): TokenFacts {
  try {
    const { secret, clusterPrefix, issuers } = parseToken(text);
    return {
      id: tokenId(CRYPTO, secret),
      cluster: clusterPrefix,
      addresses: issuers.map(({ addr }) => addr),
    };
  } catch (error) {
    if (!(error instanceof EnrolmentError)) throw error;
    throw new OverlaydError(
      'OVL_TOKEN_INVALID',
      `${where === undefined ? '' : `${where}: `}${error.message}`,
      {
        hint: 'Copy the whole line again, or repeat the command that created the token.',
        exitCode: 2,
      },
    );
  }
}

/** A value of `join` for output: a token becomes `ovd1.ID…`. */
export function shownJoinValue(text: string): string {
  return isTokenText(text) ? redactToken(CRYPTO, text) : text;
}
