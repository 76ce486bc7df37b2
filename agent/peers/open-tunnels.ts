import type { Keyring } from '../../proto/memberlist/keyring.ts';
import { fromHex } from '../../proto/bytes.ts';
import type { State } from '../../proto/state/replica/state.ts';
import type { KeyPair } from '../../proto/tunnel/crypto.ts';
import { tunnelPsk } from '../../proto/tunnel/psk.ts';
import type { TunnelPsk } from '../../proto/tunnel/psk.ts';
import { Tunnels } from '../../proto/tunnel/tunnels.ts';
import { TUNNEL_VERSIONS } from '../../proto/versions.ts';
import type { ForwardingView } from '../../proto/view/forwarding.ts';
import { monotonicMs, wallMs } from '../base/clock.ts';
import type { RunConfig } from '../config/run-config.ts';
import { tunnelCrypto, tunnelKeyOfIdentity } from '../crypto/tunnel-crypto.ts';
import type { Dataplane } from '../dataplane/dataplane.ts';
import { systemRng } from '../base/entropy.ts';
import type { Log } from '../base/log.ts';
import type { RelayKeeper } from './relay-keeper.ts';
import { TunnelKeeper } from './tunnel-keeper.ts';

export interface TunnelParts {
  readonly config: RunConfig;
  readonly state: Pick<State, 'interested' | 'identities'>;
  readonly view: Pick<ForwardingView, 'vtep'>;
  /** Rises when members, their records or this host's networks may have changed. */
  readonly version: () => number;
  readonly dataplane: Dataplane;
  readonly keyring: Keyring;
  /** X25519 key of this host's identity. */
  readonly staticKeys: KeyPair;
  /** Encrypted networks that this host takes part in. */
  readonly sealedVnis: () => Iterable<number>;
  readonly relays: RelayKeeper;
  readonly log: Log;
}

/** Keeps sessions with every live host that shares an encrypted network with this one. */
export function openTunnels(parts: TunnelParts): TunnelKeeper {
  const { config, state, view, dataplane, keyring, staticKeys, log } = parts;
  const timing = { rekeyIntervalMs: config.rekeyMs };
  const tunnels = new Tunnels({
    crypto: tunnelCrypto,
    rng: systemRng(),
    staticKeys,
    nowMs: monotonicMs(),
    wallMs: wallMs(),
    timing,
    versions: { min: TUNNEL_VERSIONS.min, max: config.wireVersion },
  });
  return new TunnelKeeper({
    tunnels,
    peers: {
      version: () => parts.version() + state.identities.version + state.identities.rulesVersion,
      *wanted() {
        for (const vni of parts.sealedVnis())
          for (const name of state.interested(vni)) if (name !== config.nodeName) yield name;
      },
      vtep: (name) => view.vtep(name),
      identity: (name) => state.identities.usableKeyOf(name),
      staticKey: (identity) => tunnelKeyOfIdentity(fromHex(identity)),
    },
    dataplane,
    dataPathAddr: config.dataPathAddr,
    psks: () => psksOf(keyring),
    keyVersion: () => keyring.version,
    route(bytes, to) {
      parts.relays.noteMessage(to);
      return parts.relays.route(bytes, to);
    },
    log,
  });
}

/** The base key first, because it changes least and every host has it. */
export function psksOf(keyring: Keyring): TunnelPsk[] {
  if (keyring.isEmpty) return [];
  const { base, keys } = keyring;
  return [base, ...keys.filter((key) => key !== base)].map((key) => tunnelPsk(tunnelCrypto, key.reveal()));
}
