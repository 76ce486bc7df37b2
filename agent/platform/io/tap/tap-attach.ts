/**
 * Attaches descriptors to a TAP (TUNSETIFF), which creates the TAP if it does not exist, and explains each
 * failure.
 *
 * Attaching changes the frame format of an existing TAP, so an interface that cannot be used is refused
 * before that.
 */
import { OverlaydError } from '../../base/errors.ts';
import { setting } from '../../base/setting.ts';
import { describeHolders, tapHolders } from '../holders.ts';
import * as libc from '../libc.ts';
import type { Link } from '../netlink/links.ts';
import { holdsCapability, missingCapability, systemError } from '../system-error.ts';
import { isOwnTap } from './tap-ownership.ts';
import * as tun from './tun.ts';

export interface AttachRequest {
  readonly name: string;
  readonly queues: number;
  /** True for the interface of one container. */
  readonly isEndpoint: boolean;
}

const ANOTHER_TAP = 'Set another TAP for this network (tap=IFNAME).';

/** Returns one descriptor per queue. `existing` is the interface that has this name. Throws OverlaydError. */
export function attachQueues(request: AttachRequest, existing: Link | undefined): number[] {
  if (existing !== undefined) checkUsable(request, existing);
  const fds: number[] = [];
  try {
    while (fds.length < request.queues) fds.push(attachQueue(request, existing !== undefined));
    return fds;
  } catch (error) {
    for (const fd of fds) libc.close(fd);
    throw error;
  }
}

function checkUsable(request: AttachRequest, link: Link): void {
  const { name, queues } = request;
  const { tap } = link;
  const details = { tap: name };
  if (tap === undefined)
    throw new OverlaydError('OVL_TAP_MODE', `interface ${name} exists and is not a TAP`, {
      hint: ANOTHER_TAP,
      details,
    });
  if (!isOwnTap(link)) {
    // The kernel lets any number of programs attach to a multi-queue TAP.
    if (tap.openQueues > 0) throw busyError(request);
    if (tap.owner !== undefined && tap.owner !== process.geteuid?.())
      throw new OverlaydError('OVL_TAP_BUSY', `TAP ${name} belongs to user ${tap.owner}`, {
        hint: ANOTHER_TAP,
        details,
      });
  }
  if (tap.isMultiQueue === queues > 1) return;
  throw new OverlaydError(
    'OVL_TAP_MODE',
    `TAP ${name} exists with ${queues > 1 ? 'one queue' : 'several queues'}, but ${queues > 1 ? `${queues} workers need several` : 'a single packet thread needs one'}`,
    {
      hint: `Restore the previous value of ${setting('workers')}, or run "ip link delete ${name}" and restart the containers on it.`,
      details,
    },
  );
}

function attachQueue(request: AttachRequest, existed: boolean): number {
  const fd = openTunDevice();
  // A container's own TAP may stay open without a reader (held-tap.ts). With backpressure its programs would
  // block then.
  const backpressure = request.isEndpoint ? 0 : tun.IFF_BACKPRESSURE;
  if (tun.attach(fd, request.name, tun.tapMode(request.queues) | backpressure)) return fd;
  const number = libc.errno();
  libc.close(fd);
  if (number === libc.EBUSY) throw busyError(request);
  const what = `cannot ${existed ? 'attach to' : 'create'} TAP ${request.name}`;
  if (number === libc.EPERM && !holdsCapability('CAP_NET_ADMIN'))
    throw missingCapability('CAP_NET_ADMIN', what);
  throw systemError('OVL_TAP_ATTACH', what, undefined, number);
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
