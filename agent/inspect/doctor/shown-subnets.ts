/**
 * Finds networks for which Docker shows the wrong subnet.
 *
 * Docker asks its IPAM driver for a subnet before the driver can know which network it is for, and shows that subnet permanently. Without --subnet it
 * may be another network's. Containers still get correct addresses, but `docker network inspect` is wrong and --ip is refused.
 */
import { parseCidr } from '../../platform/config/address.ts';
import { driverLine, quoted } from '../../runtimes/docker/command-line.ts';
import { isDriver } from '../../runtimes/docker/driver/deps.ts';
import type { DockerNetwork } from './docker-facts.ts';
import type { Finding } from '../../platform/base/finding.ts';

export interface KnownNetwork {
  readonly name: string;
  readonly subnet?: string | undefined;
  readonly subnet6?: string | undefined;
}

/** Default name of the driver. */
const OWN = 'overlayd';

export function checkShownSubnets(network: DockerNetwork, known: readonly KnownNetwork[]): Finding[] {
  const { name, driver, ipamDriver, ipam, overlay } = network;
  if (!isDriver(driver, OWN) || !isDriver(ipamDriver, OWN)) return [];
  const ours = known.find((each) => each.name === overlay);
  const has = [ours?.subnet, ours?.subnet6].flatMap((subnet) => subnet ?? []);
  const wrong = ipam.flatMap(({ subnet = '' }) => {
    const right = has.find((each) => each.includes(':') === subnet.includes(':'));
    return right === undefined || parseCidr(subnet)?.cidr.text === right ? [] : [{ subnet, right }];
  });
  if (wrong.length === 0) return [];
  const more = overlay === name ? [] : ['--opt', `name=${overlay}`];
  return [
    {
      check: 'docker-subnet',
      severity: 'warn',
      what: `Docker shows ${wrong.map(({ subnet }) => subnet).join(' and ')} for network "${name}", but its containers are in ${wrong.map(({ right }) => right).join(' and ')}; Docker refuses --ip`,
      cure: `Remove its containers, then: docker network rm ${quoted(name)}; ${driverLine(driver, name, has, more)}`,
    },
  ];
}
