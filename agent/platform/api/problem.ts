/** HTTP errors as RFC 9457 problem details, with code and hint of the OverlaydError. */
import { z } from 'zod';
import { OverlaydError } from '../base/errors.ts';
import { BODY_MAX_BYTES } from './input.ts';
import { named } from './route.ts';

export const PROBLEM_TYPE = 'application/problem+json';

export const problemSchema = named(
  'Problem',
  z.object({
    title: z.string(),
    status: z.int(),
    detail: z.string(),
    /** Stable, for programs: `OVL_NOT_FOUND`, … */
    code: z.string(),
    hint: z.string().optional(),
  }),
);
export type Problem = z.infer<typeof problemSchema>;

const TITLES: Readonly<Record<number, string>> = {
  400: 'Bad request',
  403: 'Not permitted',
  404: 'Not found',
  409: 'Conflict',
  500: 'Failed',
};

/** Replaces the messages of errors that are not overlayd's own. */
const DETAILS: Readonly<Record<number, string>> = {
  413: `the request is too large: the limit is ${BODY_MAX_BYTES} bytes`,
  500: 'internal error; see the log of the daemon',
};

/** Maps exit codes to HTTP status codes and back. All other errors have status 500 and exit code 1. */
const STATUS_OF_EXIT: Readonly<Record<number, number>> = { 2: 400, 4: 403, 5: 404 };

/**
 * Error codes of requests that conflict with the current state, or with a limit (HTTP 409). Their exit code
 * is 1.
 */
const CONFLICTS = new Set([
  'OVL_ADDRESSES_EXHAUSTED',
  'OVL_ADDRESS_TAKEN',
  'OVL_ADOPTION_REFUSED',
  'OVL_ATTACHMENT_BROKEN',
  'OVL_BUSY',
  'OVL_CAPTURE_BUSY',
  'OVL_CLUSTER_LIMIT',
  'OVL_DEMOTED',
  'OVL_ENCRYPTION_OBSTACLE',
  'OVL_ENDPOINT_EXISTS',
  'OVL_GATEWAY_DIFFERS',
  'OVL_HAS_PEERS',
  'OVL_HOST_DOWN',
  'OVL_JOIN_ALL',
  'OVL_KEYRING_MISSING',
  'OVL_KEYRING_REFUSED',
  'OVL_MESH',
  'OVL_NETNS_NO_IPV6',
  'OVL_NETWORKS_FULL',
  'OVL_NETWORK_ATTACHED',
  'OVL_NETWORK_CLASH',
  'OVL_NETWORK_CONFIGURED',
  'OVL_NETWORK_DIFFERS',
  'OVL_NETWORK_EXISTS',
  'OVL_NETWORK_IN_USE',
  'OVL_NETWORK_LIMIT',
  'OVL_NETWORK_NOT_ATTACHED',
  'OVL_NETWORK_POOL_EMPTY',
  'OVL_NETWORK_WITHOUT_SUBNET',
  'OVL_NOT_MEMBER',
  'OVL_NO_KEYRING',
  'OVL_OTHER_CLUSTER',
  'OVL_POLICY_OBSTACLE',
  'OVL_PORTS_FULL',
  'OVL_PORTS_MAX',
  'OVL_PORT_REFUSED',
  'OVL_PORT_TAKEN',
  'OVL_RECLAIM_ALIVE',
  'OVL_RECLAIM_ELSEWHERE',
  'OVL_REVOCATION_REFUSED',
  'OVL_RULES_MAX',
  'OVL_SERVICE_MEMBERS',
  'OVL_TAP_BUSY',
  'OVL_TOKEN_OPEN',
  'OVL_VNI_TAKEN',
]);

export function problemOf(error: unknown): Problem {
  if (error instanceof OverlaydError) {
    const status = STATUS_OF_EXIT[error.exitCode] ?? (CONFLICTS.has(error.code) ? 409 : 500);
    const { message: detail, code, hint } = error;
    return { title: titleOf(status), status, detail, code, ...(hint !== undefined && { hint }) };
  }
  // Fastify's own errors (body too large, invalid JSON) carry a status code. Any other exception is a bug in
  // overlayd.
  const { statusCode = 500, message } = error as { statusCode?: number; message?: string };
  const status = statusCode >= 400 && statusCode < 500 ? statusCode : 500;
  const detail = DETAILS[status] ?? String(message);
  return {
    title: titleOf(status),
    status,
    detail,
    code: status === 500 ? 'OVL_INTERNAL' : 'OVL_BAD_REQUEST',
  };
}

export function errorOf(problem: Problem): OverlaydError {
  const exit = Object.entries(STATUS_OF_EXIT).find(([, status]) => status === problem.status)?.[0];
  return new OverlaydError(problem.code, problem.detail, {
    exitCode: Number(exit ?? 1),
    ...(problem.hint !== undefined && { hint: problem.hint }),
  });
}

function titleOf(status: number): string {
  return TITLES[status] ?? (status < 500 ? 'Bad request' : 'Failed');
}
