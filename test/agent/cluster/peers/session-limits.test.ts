/** The limit of a session follows the rights of its key. */
import tap from 'tap';
import { SessionLimits } from '../../../../agent/cluster/peers/session-limits.ts';
import type { GrantedNetworks } from '../../../../proto/state/grant.ts';
import { Identities } from '../../../../proto/state/trust/identities.ts';
import { Rights } from '../../../../proto/state/trust/rights.ts';

const [KEY, NEW_KEY] = ['11'.repeat(32), '22'.repeat(32)];

void tap.test('a session gets no rights of another key', async (t) => {
  const identities = new Identities('a', new Uint8Array(32), {});
  const rights = new Rights(identities);
  rights.setNetworks([{ name: 'web', vni: 7 }]);
  const commands: unknown[] = [];
  const dataplane = { limitSession: (...command: unknown[]) => void commands.push(command) };
  const limits = new SessionLimits({ state: { identities, rights }, dataplane });
  const admit = (name: string, keyHex: string, networks?: GrantedNetworks): unknown[] => {
    identities.setAdmitted(new Map([[name, { keyHex, networks, admittedMs: 0, isInDoubt: false }]]));
    limits.update();
    return commands.splice(0);
  };
  const holder = { name: 'b', identity: KEY };

  admit('b', KEY);
  t.equal(limits.add(1, holder), undefined);
  t.same(admit('b', KEY, ['web']), [[1, [7]]]);
  t.same(admit('b', KEY, ['web', 'absent']), [], 'an equal limit needs no command');
  t.same(limits.add(2, holder), [7]);
  limits.remove(2);
  t.same(admit('b', NEW_KEY), [[1, []]], 'an administrator has replaced the worker');
  t.same(limits.add(2, holder), [], 'a late handshake of the old key');
  limits.remove(2);
  t.strictSame(admit('b', KEY, 'all'), [[1, undefined]]);
  t.same(admit('c', KEY, ['web']), [[1, []]], 'the name is no longer admitted');
});
