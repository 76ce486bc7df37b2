/**
 * Parses the options of `docker network create -d overlayd --opt KEY[=VALUE]`. Unknown options are errors, so that a
 * typo is not ignored.
 */
import { didYouMean } from '../../config/nearest.ts';
import { OverlaydError } from '../../base/errors.ts';
import { readGuard } from '../../networks/guard-mode.ts';
import type { GuardMode } from '../../networks/guard-mode.ts';

export interface NetworkOptions {
  /** The network's name in the cluster; default: its name in Docker. */
  readonly name?: string;
  readonly vni?: number;
  readonly mtu?: number;
  readonly encrypted?: boolean;
  readonly guard?: GuardMode;
  /** Containers leave the network with the host's address. */
  readonly masquerade?: boolean;
  /** Containers reach those of other routed networks. */
  readonly routed?: boolean;
  /** Published ports answer on every host. */
  readonly mesh?: boolean;
  /** False: the hosts are never the gateway of the network. */
  readonly hostGateway?: boolean;
}

const VNI_MAX = 0xff_ffff;
const MTU_MIN = 68;
const MTU_MAX = 65_485;
/** Docker's own option, which its bridge driver accepts too. */
const DOCKER_MTU = 'com.docker.network.driver.mtu';
/** docker-drouter's name for it. */
const DROUTER = 'drouter';
const KNOWN = [
  'name',
  'vni',
  'mtu',
  'encrypted',
  'guard',
  'masquerade',
  'routed',
  'mesh',
  'host-gateway',
] as const;
export const NAME_PATTERN = /^[A-Za-z0-9][A-Za-z0-9_.-]{0,62}$/;

/** Throws OverlaydError. */
export function readOptions(given: Readonly<Record<string, unknown>>): NetworkOptions {
  const options: { -readonly [K in keyof NetworkOptions]: NetworkOptions[K] } = {};
  for (const [key, raw] of Object.entries(given)) {
    const value = typeof raw === 'string' ? raw : String(raw);
    switch (key) {
      case 'name':
        options.name = readName(value);
        break;
      case 'vni':
        options.vni = integer(key, value, 1, VNI_MAX);
        break;
      case 'mtu':
      case DOCKER_MTU:
        options.mtu = integer(key, value, MTU_MIN, MTU_MAX);
        break;
      case 'encrypted':
        options.encrypted = truth(key, value);
        break;
      case 'masquerade':
        options.masquerade = truth(key, value);
        break;
      case 'routed':
      case DROUTER:
        options.routed = truth(key, value);
        break;
      case 'mesh':
        options.mesh = truth(key, value);
        break;
      case 'host-gateway':
        options.hostGateway = truth(key, value);
        break;
      case 'guard':
        options.guard = readGuard(value);
        break;
      default:
        // Options added by Docker or swarm.
        if (!key.startsWith('com.docker.')) throw unknown(key);
    }
  }
  return options;
}

export function readName(value: string): string {
  if (NAME_PATTERN.test(value)) return value;
  throw bad(
    `"${value}" is not a valid name for an overlayd network`,
    "Use 1 to 63 letters, digits, dots, dashes or underscores, starting with a letter or digit. --opt name=NAME sets a name that differs from the Docker network's.",
  );
}

function integer(key: string, value: string, min: number, max: number): number {
  const number = Number(value);
  if (/^\d{1,9}$/.test(value) && number >= min && number <= max) return number;
  throw bad(`--opt ${key} must be an integer from ${min} to ${max}, not "${value}"`, `Use --opt ${key}=N.`);
}

/** `--opt encrypted` without a value arrives as an empty string. */
function truth(key: string, value: string): boolean {
  if (['', 'true', '1', 'yes'].includes(value.toLowerCase())) return true;
  if (['false', '0', 'no'].includes(value.toLowerCase())) return false;
  throw bad(
    `--opt ${key} must be true or false, not "${value}"`,
    `Use --opt ${key} without a value to turn it on.`,
  );
}

function unknown(key: string): OverlaydError {
  return bad(`unknown --opt ${key}${didYouMean(key, KNOWN)}`, `Valid options: ${KNOWN.join(', ')}.`);
}

function bad(message: string, hint: string): OverlaydError {
  return new OverlaydError('OVL_DOCKER_OPTION', message, { hint, exitCode: 2 });
}
