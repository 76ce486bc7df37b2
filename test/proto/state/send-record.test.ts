/** In a cluster that spreads updates by gossip, a host can send one record directly to a peer. */
import t from 'tap';
import { Lag } from '../../../proto/lag.ts';
import { TABLE } from '../../../proto/state/interface.ts';
import { State } from '../../../proto/state/replica/state.ts';
import { MEDIUM_MAX } from '../../../proto/state/sending/targets.ts';
import { testRng } from '../../seed.ts';
import { cheapIdentity } from '../../sim/cheap-identity.ts';

const NAMES = Array.from({ length: MEDIUM_MAX + 1 }, (_, i) => `h${i}`);

function start(node: string): State {
  const state = new State(
    { node, epoch: 1n },
    { ...cheapIdentity(node), rng: testRng(), lag: new Lag(), wall: () => 1_000 },
  );
  for (const name of NAMES) if (name !== node) state.handleMemberAlive(0, name, 1n);
  return state;
}

void t.test('the peer has the record at once, although it lacks earlier ones', async (test) => {
  const [sender, peer] = [start('h0'), start('h1')];
  const keys = [1, 2, 3].map((byte) => new Uint8Array(17).fill(byte));
  for (const key of keys) {
    sender.put(0, 0, TABLE.range, key, key);
    sender.sendRecordTo(0, 'h2', TABLE.range, key);
  }
  sender.sendRecordTo(0, 'h1', TABLE.range, keys[1]!);
  for (let out = sender.pollTransmit(); out !== undefined; out = sender.pollTransmit())
    if (out.to === 'h1') peer.handleMessage(0, 'h0', out.bytes);
  test.strictSame(
    Array.from(peer.records(0, TABLE.range), ({ value }) => value[0]),
    [2],
  );
});
