/** The doctor's check that a full-size packet of a container fits the underlay's MTU. */
import { ipFamily } from '../../../platform/config/address.ts';
import { ENCRYPTION_BYTES, defaultTapMtu } from '../../../platform/config/underlay.ts';
import type { Finding } from '../../../platform/base/findings/finding.ts';

export interface MtuFacts {
  readonly dataPathAddr: string;
  /** MTU of the interface with this address. */
  readonly underlayMtu: number | undefined;
  readonly taps: readonly {
    readonly network: string;
    readonly tap: string;
    readonly encrypted: boolean;
    /** Current MTU; undefined if there is no such interface. */
    readonly mtu: number | undefined;
  }[];
}

export function checkMtu({ dataPathAddr, underlayMtu, taps }: MtuFacts): Finding[] {
  return taps.flatMap(({ network, tap, encrypted, mtu }): Finding[] => {
    if (mtu === undefined) {
      return [
        {
          check: 'tap',
          severity: 'error',
          what: `${tap}, the TAP of network "${network}", does not exist`,
          cure: "Start overlayd, then restart the containers that used the TAP. If Docker's networks on it are gone, restart dockerd too.",
        },
      ];
    }
    if (underlayMtu === undefined) return [];
    const largestMtu = defaultTapMtu(underlayMtu, ipFamily(dataPathAddr), encrypted);
    const encapsulation = `${encrypted ? `encrypted (${ENCRYPTION_BYTES} more bytes), ` : ''}over IPv${ipFamily(dataPathAddr)}`;
    if (mtu > largestMtu) {
      return [
        {
          check: 'tap-mtu',
          severity: 'error',
          what: `${tap} has MTU ${mtu}; ${encapsulation} an underlay of ${underlayMtu} carries ${largestMtu}: large packets are lost, small ones pass`,
          cure: `Restart overlayd (it lowers ${tap} and the containers on it to ${largestMtu}), or raise the underlay's MTU.`,
        },
      ];
    }
    if (mtu < largestMtu && mtu < largestMtu - MTU_WASTE_BYTES) {
      return [
        {
          check: 'tap-mtu',
          severity: 'info',
          what: `${tap} has MTU ${mtu}; ${encapsulation} an underlay of ${underlayMtu} would carry ${largestMtu}`,
          cure: 'If all hosts have such an underlay, omit or raise mtu= for this network, and restart the containers.',
        },
      ];
    }
    return [];
  });
}

/**
 * A smaller difference is not reported: the MTU must also fit encryption, or a host with an IPv6 underlay.
 */
const MTU_WASTE_BYTES = 100;
