/**
 * Attaches a descriptor to a TAP (TUNSETIFF), which creates the TAP if it does not exist, and explains each
 * failure.
 *
 * Attaching changes the frame format of an existing TAP, so an interface that cannot be used is refused
 * before that.
 *
 * A new TAP has a single queue. A multi-queue TAP, which an operator or overlayd 0.6.0 or earlier may have
 * created, cannot be converted. It gets one descriptor too, which then receives all flows.
 */
import { OverlaydError } from '../../base/errors.ts';
import { describeHolders, tapHolders } from '../holders.ts';
import * as libc from '../libc.ts';
import type { Link } from '../netlink/links.ts';
import { holdsCapability, missingCapability, systemError } from '../system-error.ts';
import { isOwnTap } from './tap-ownership.ts';
import * as tun from './tun.ts';

export interface AttachRequest {
  readonly name: string;
  /** True for the interface of one container. */
  readonly isEndpoint: boolean;
}

const ANOTHER_TAP = 'Set another TAP for this network (tap=IFNAME).';

/** Returns the descriptor. `existing` is the interface that has this name. Throws OverlaydError. */
export function attachTap(request: AttachRequest, existing: Link | undefined): number {
  if (existing !== undefined) checkUsable(request, existing);
  const fd = openTunDevice();
  const multiQueue = existing?.tap?.isMultiQueue === true ? tun.IFF_MULTI_QUEUE : 0;
  // A container's own TAP may stay open without a reader (held-tap.ts). With backpressure its programs would
  // block then.
  const backpressure = request.isEndpoint ? 0 : tun.IFF_BACKPRESSURE;
  if (tun.attach(fd, request.name, tun.TAP_MODE | multiQueue | backpressure)) return fd;
  const number = libc.errno();
  libc.close(fd);
  if (number === libc.EBUSY) throw busyError(request);
  const what = `cannot ${existing === undefined ? 'create' : 'attach to'} TAP ${request.name}`;
  if (number === libc.EPERM && !holdsCapability('CAP_NET_ADMIN'))
    throw missingCapability('CAP_NET_ADMIN', what);
  throw systemError('OVL_TAP_ATTACH', what, undefined, number);
}

function checkUsable(request: AttachRequest, link: Link): void {
  const { name } = request;
  const { tap } = link;
  const details = { tap: name };
  if (tap === undefined)
    throw new OverlaydError('OVL_TAP_MODE', `interface ${name} exists and is not a TAP`, {
      hint: ANOTHER_TAP,
      details,
    });
  // The kernel lets any number of programs attach to a multi-queue TAP, and divides the flows among them.
  if (tap.openQueues > 0) throw busyError(request);
  if (!isOwnTap(link) && tap.owner !== undefined && tap.owner !== process.geteuid?.())
    throw new OverlaydError('OVL_TAP_BUSY', `TAP ${name} belongs to user ${tap.owner}`, {
      hint: ANOTHER_TAP,
      details,
    });
}

function openTunDevice(): number {
  const fd = libc.open(tun.TUN_DEVICE, libc.O_RDWR | libc.O_NONBLOCK | libc.O_CLOEXEC);
  if (fd >= 0) return fd;
  const number = libc.errno();
  if (number === libc.ENOENT || number === libc.ENODEV || number === libc.ENXIO) {
    throw systemError(
      'OVL_TUN_MISSING',
      `cannot open ${tun.TUN_DEVICE}`,
      'Load the driver with "modprobe tun"; for a Docker container, add "--device /dev/net/tun".',
      number,
    );
  }
  throw systemError(
    'OVL_TUN_OPEN',
    `cannot open ${tun.TUN_DEVICE}`,
    'Run as root; for a Docker container, add "--device /dev/net/tun --cap-add NET_ADMIN".',
    number,
  );
}

function busyError({ name, isEndpoint }: AttachRequest): OverlaydError {
  const holder = describeHolders(tapHolders(name));
  return new OverlaydError(
    'OVL_TAP_BUSY',
    `TAP ${name} is busy: ${holder ?? 'another process'} has it open`,
    {
      hint: isEndpoint
        ? 'Stop that process. If systemd still holds it for a stopped unit, run "systemctl clean --what=fdstore overlayd".'
        : 'Stop that process, or set another TAP for this network (tap=IFNAME).',
      details: { tap: name, ...(holder === undefined ? {} : { holder }) },
    },
  );
}
