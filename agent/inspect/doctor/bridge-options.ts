/** Finds options of Docker's bridge driver on overlayd networks, where they remain from a Compose file and have no effect. */
import type { Finding } from '../../platform/base/finding.ts';
import { isDriver } from '../../runtimes/docker/driver/deps.ts';
import type { DockerNetwork } from './docker-facts.ts';

const PREFIX = 'com.docker.network.bridge.';
/** The values that Go's strconv.ParseBool reads as false. */
const FALSE = /^(0|f|false)$/i;

/** The fix for an option that restricts traffic on a bridge; undefined for other options. */
function replacement(option: string, value: string): string | undefined {
  if (option === 'host_binding_ipv4' && !['0.0.0.0', '::'].includes(value))
    return "The network's ports are open on all addresses of the host. Publish them with -p ADDRESS:PORT:PORT, and remove the option.";
  if (option === 'enable_icc' && FALSE.test(value))
    return "The network's containers can reach each other. Put them on separate networks, and remove the option.";
  if (option === 'enable_ip_masquerade' && FALSE.test(value))
    return 'Recreate the network with --opt masquerade=false instead.';
  return undefined;
}

export function checkBridgeOptions({ name, driver, options }: DockerNetwork): Finding[] {
  if (!isDriver(driver, 'overlayd')) return [];
  return Object.entries(options).flatMap(([key, value]): Finding | [] => {
    if (!key.startsWith(PREFIX)) return [];
    const fix = replacement(key.slice(PREFIX.length), value);
    return {
      check: 'docker-option',
      severity: fix === undefined ? 'info' : 'warn',
      what: `the option ${key}=${value} has no effect on network "${name}"`,
      cure: fix ?? 'Omit the option when you recreate the network.',
    };
  });
}
