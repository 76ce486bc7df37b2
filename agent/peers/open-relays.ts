import { networkBits } from '../../proto/relay/id.ts';
import { getOrInsert } from '../../proto/maps.ts';
import { toHex } from '../../proto/bytes.ts';
import { TABLE } from '../../proto/state/interface.ts';
import type { State } from '../../proto/state/replica/state.ts';
import { vniOfKeyHex } from '../../proto/state/values/interest.ts';
import { CAPABILITY, decodeMeta } from '../../proto/swim/meta.ts';
import type { RunConfig } from '../config/run-config.ts';
import type { Dataplane } from '../dataplane/dataplane.ts';
import type { Log } from '../base/log.ts';
import type { Reconciler } from '../forwarding/reconciler.ts';
import type { Gossip } from '../gossip/gossip.ts';
import { RelayKeeper } from './relay-keeper.ts';
import type { RelayPeer } from './relay-keeper.ts';

export interface RelayParts {
  readonly config: RunConfig;
  readonly state: Pick<State, 'records'>;
  readonly gossip: Pick<Gossip, 'swim' | 'setCapability'>;
  readonly reconciler: Reconciler;
  readonly dataplane: Dataplane;
  readonly log: Log;
}

/** Relays to all live hosts that announce that they understand relayed datagrams. */
export function openRelays({ config, state, gossip, reconciler, dataplane, log }: RelayParts): RelayKeeper {
  const { swim } = gossip;
  const takesPart = ((decodeMeta(swim.self.meta)?.capabilities ?? 0) & CAPABILITY.relayed) !== 0;
  function* peers(): Generator<RelayPeer> {
    // They would not answer a host that does not announce it.
    if (!takesPart) return;
    const vnis = new Map<string, number[]>();
    for (const { owner, key } of state.records(0, TABLE.interest)) {
      const vni = vniOfKeyHex(toHex(key));
      if (vni !== undefined) getOrInsert(vnis, owner, () => []).push(vni);
    }
    for (const { name, state: life, meta } of swim.members()) {
      if (name === config.nodeName || (life !== 'alive' && life !== 'suspect')) continue;
      const capabilities = decodeMeta(meta)?.capabilities ?? 0;
      if ((capabilities & CAPABILITY.relayed) === 0) continue;
      const canRelay = (capabilities & CAPABILITY.relay) !== 0;
      yield { name, canRelay, networks: networkBits(vnis.get(name) ?? []) };
    }
  }
  const version = (): number => swim.version + reconciler.version;
  const announce = (isRelay: boolean): void => gossip.setCapability(CAPABILITY.relay, isRelay && takesPart);
  const { dataPathAddr, isRelay } = config;
  return new RelayKeeper(
    { view: reconciler.view, dataplane, peers, version, dataPathAddr, announce, log },
    isRelay,
  );
}
