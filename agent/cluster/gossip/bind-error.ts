import { OverlaydError } from '../../platform/base/errors.ts';
import { reasonOf } from '../../platform/base/reason.ts';
import { describeHolders, tcpPortHolders, udpPortHolders } from '../../platform/io/holders.ts';

/** Explains to the user why the gossip port could not be bound. */
export function gossipBindError(
  cause: unknown,
  transport: 'UDP' | 'TCP',
  { bindAddr, port }: { readonly bindAddr: string; readonly port: number },
): OverlaydError {
  const { code } = cause as NodeJS.ErrnoException;
  const details = { bindAddr, port, transport };
  if (code === 'EADDRINUSE') {
    const holder = describeHolders((transport === 'UDP' ? udpPortHolders : tcpPortHolders)(port));
    const who = holder ?? 'another process';
    return new OverlaydError(
      'OVL_PORT_TAKEN',
      `${transport} port ${port} on ${bindAddr} is in use by ${who}`,
      {
        hint: 'Stop the process that uses the port (dockerd in swarm mode and Serf use 7946; "ss -lntup" shows it), or set --gossip-port.',
        details: { ...details, ...(holder !== undefined && { holder }) },
        cause,
      },
    );
  }
  if (code === 'EADDRNOTAVAIL') {
    return new OverlaydError('OVL_ADDRESS_UNAVAILABLE', `this host has no address ${bindAddr}`, {
      hint: 'Set --advertise-addr to an address that "ip address" shows.',
      details,
      cause,
    });
  }
  return new OverlaydError(
    'OVL_GOSSIP_BIND',
    `cannot bind gossip to ${bindAddr}:${port}/${transport}: ${reasonOf(cause)}`,
    {
      hint: 'Ports below 1024 need CAP_NET_BIND_SERVICE. For other ports, see the cause in the message.',
      details,
      cause,
    },
  );
}
