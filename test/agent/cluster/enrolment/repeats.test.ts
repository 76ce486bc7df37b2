import t from 'tap';
import { maySkipRepeat } from '../../../../agent/cluster/enrolment/repeats.ts';

const QUIET = { isUnchanged: true, mayHostsReturn: false, hosts: ['b'], unconfirmed: [] as string[] };
type Facts = Partial<typeof QUIET>;

function decide(atStart: Facts, afterWait: Facts): Promise<boolean> {
  let facts = { ...QUIET, ...atStart };

  return maySkipRepeat({
    isUnchanged: () => facts.isUnchanged,
    hosts: () => facts.hosts,
    mayHostsReturn: () => facts.mayHostsReturn,
    async confirm() {
      facts = { ...QUIET, ...afterWait };
      return facts.unconfirmed;
    },
  });
}

t.equal(await decide({}, {}), true, 'a repeat that all hosts confirm needs no write');
t.equal(await decide({ isUnchanged: false }, {}), false, 'the command changes the value');
t.equal(await decide({ mayHostsReturn: true }, {}), false, 'a removed host may return');
t.equal(await decide({}, { unconfirmed: ['b'] }), false, 'a host does not confirm');
t.equal(await decide({}, { isUnchanged: false }), false, 'the value changes during the wait');
t.equal(await decide({}, { mayHostsReturn: true }), false, 'a host is removed during the wait');
t.equal(await decide({}, { hosts: ['b', 'c'] }), false, 'a host joins during the wait');
