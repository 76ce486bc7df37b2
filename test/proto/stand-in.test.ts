import t from 'tap';
import { assignStandIns, isStandIn } from '../../proto/stand-in.ts';

const member = (start: string, admittedMs = 0) => ({ keyHex: start.padEnd(64, '1'), admittedMs });

function standInsOf(members: readonly ReturnType<typeof member>[], banned?: string[]): unknown[] {
  const standIns = assignStandIns(members, banned);
  return members.map(({ keyHex }) => standIns.get(keyHex));
}

void t.test('exactly the addresses in 127.128.0.0/9 are stand-ins', async (t) => {
  const bytes = Array.from({ length: 256 }, (_, byte) => byte);
  t.same(
    bytes.filter((byte) => isStandIn(`127.${byte}.0.1`)),
    bytes.slice(128),
  );
  t.same(['', '10.127.128.1', '128.128.0.1', '::ffff:127.128.0.1', 'fd00::1'].filter(isStandIn), []);
});

void t.test('a stand-in consists of the first 23 bits after the top bit of the key', async (t) => {
  t.same(standInsOf([member('010203'), member('fe0000')]), ['127.129.2.3', '127.254.0.0']);
});

void t.test('the later member takes the next bits after a collision, in any order of the list', async (t) => {
  const members = [member('81020304', 1), member('01020305', 2), member('0102030506', 3)];
  const expected = ['127.129.2.3', '127.130.3.5', '127.131.5.6'];
  t.same(standInsOf(members), expected);
  t.same(standInsOf(members.toReversed()), expected.toReversed());
});

void t.test('the lower key wins a collision of members that were admitted together', async (t) => {
  t.same(standInsOf([member('01020305'), member('01020304')]), ['127.130.3.5', '127.129.2.3']);
});

void t.test('a new member cannot take the second choice of an earlier member', async (t) => {
  const members = [member('01020304', 1), member('01020305', 2), member('02030507', 3)];
  t.same(standInsOf(members), ['127.129.2.3', '127.130.3.5', '127.131.5.7']);
});

void t.test('no member gets the broadcast address or a banned address', async (t) => {
  t.same(standInsOf([member('ffffff01'), member('01020304')], ['127.129.2.3']), [
    '127.255.255.1',
    '127.130.3.4',
  ]);
  t.same(standInsOf([member('f'.repeat(64))]), [undefined]);
});
