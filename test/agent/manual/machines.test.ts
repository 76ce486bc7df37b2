/** Machines that Docker does not run, as members of services: named once, known after a restart. */
import tap from 'tap';
import { Guests } from '../../../agent/manual/machines.ts';
import type { GuestsOptions } from '../../../agent/manual/machines.ts';

const MAC = 0x02_00_00_00_00_09;

void tap.test('a machine joins, is known after a restart, and leaves', (t) => {
  const said: unknown[] = [];
  const options: GuestsOptions = {
    self: 'a',
    stateDir: t.testdir(),
    view: {
      ipOwner: (_, ip) =>
        ip === '10.1.0.9' ? { owner: 'a', mac: MAC, held: false, sinceMs: 0, isAssigned: false } : undefined,
    },
    networks: { describeMac: (network, mac, info) => said.push([network, mac, info?.name, info?.aliases]) },
    joined: () => [{ id: 'n1', name: 'blue', vni: 7 }],
    log: { error: (fields) => t.fail(JSON.stringify(fields)) },
  };
  const guests = new Guests(options);
  guests.join('Web', '10.1.0.9', 'vm');
  guests.join('api', '10.1.0.9');
  const both = ['n1', '02:00:00:00:00:09', 'vm', ['web', 'api']];
  t.same(said, [['n1', '02:00:00:00:00:09', 'vm', ['web']], both]);
  t.throws(() => guests.join('web', '10.1.0.8'), { code: 'OVL_SERVICE_MEMBERS', exitCode: 5 });
  t.throws(() => guests.join('no name', '10.1.0.9'), { code: 'OVL_USAGE' });
  t.throws(() => guests.join('web', 'nowhere'), { code: 'OVL_USAGE' });

  said.length = 0;
  const restarted = new Guests(options);
  t.same(said, [both]);
  restarted.leave('web', '10.1.0.9');
  restarted.leave('api', '10.1.0.9');
  t.same(said.at(-1), ['n1', '02:00:00:00:00:09', undefined, undefined]);
  t.throws(() => restarted.leave('web', '10.1.0.9'), { code: 'OVL_SERVICE_MEMBERS' });
  t.end();
});
