/**
 * Fetches names for shell completion from the daemon. If no daemon is running, completion silently offers no
 * names.
 */
import type { ApiClient } from '../../../platform/api/client.ts';
import { LOG_LEVELS } from '../../../platform/base/log-options.ts';
import type { Candidate, Sources } from '../../../platform/cli/candidates.ts';
import { withClient } from '../../../platform/cli/client-command.ts';

/** A short timeout, because the user is waiting at the prompt. */
const PATIENCE_MS = 1_000;

/** Name providers by placeholder in the help. Each loads its modules on demand. */
const NAMES: Readonly<Record<string, (client: ApiClient) => Promise<readonly Candidate[]>>> = {
  async NETWORK(client) {
    const { networksApi } = await import('../../../overlay/networks/commands/api.ts');
    const networks = await client.ask(networksApi.list);
    return networks.map(({ name, subnet }) => ({ word: name, description: subnet }));
  },
  async HOST(client) {
    const { statusApi } = await import('../api.ts');
    const peers = await client.ask(statusApi.peers);
    return peers.map(({ name, addr }) => ({ word: name, description: addr }));
  },
  async KEY(client) {
    const { keyringApi } = await import('../../../cluster/keyring/api.ts');
    const keys = await client.ask(keyringApi.list);
    return keys.map(({ fingerprint, state }) => ({ word: fingerprint, description: state }));
  },
  async FINGERPRINT(client) {
    const { identityApi } = await import('../../../cluster/identity/api.ts');
    const identities = await client.ask(identityApi.list);
    return identities.map(({ fingerprint, name }) => ({ word: fingerprint, description: name }));
  },
  async SERVICE(client) {
    const { servicesApi } = await import('../../../overlay/services/api.ts');
    const services = await client.ask(servicesApi.list);
    return services.map(({ name, network }) => ({ word: name, description: network }));
  },
  async CONTAINER(client) {
    const { networksApi } = await import('../../../overlay/networks/commands/api.ts');
    const entries = await client.ask(networksApi.fdb);
    return entries.flatMap(({ name, owner }) =>
      name === undefined ? [] : [{ word: name, description: owner }],
    );
  },
};

/** The names of this host and of all hosts that it knows. */
export async function hostNames(client: ApiClient): Promise<string[]> {
  const { statusApi } = await import('../api.ts');
  const [{ node }, peers] = await Promise.all([client.ask(statusApi.status), client.ask(statusApi.peers)]);
  return [node, ...peers.map(({ name }) => name)];
}

/** `defaultSocket` is used if the command line has no --socket. */
export function knownNames(defaultSocket: string): Sources {
  const asked = Object.entries(NAMES).map(([place, names]) => [
    place,
    (socket = defaultSocket): Promise<readonly Candidate[]> =>
      withClient(socket, (client) => names(client.within(PATIENCE_MS))).catch(() => []),
  ]);
  return { ...Object.fromEntries(asked), LEVEL: () => LOG_LEVELS.map((word) => ({ word })) } as Sources;
}
