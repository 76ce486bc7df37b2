/** The forms of the option `egress-via`, and the lists that are refused. */
import t from 'tap';
import { createSpec } from '../../../../agent/overlay/networks/cli/networks-change.ts';
import { updateOf } from '../../../../agent/overlay/networks/cli/networks-update.ts';
import {
  egressHostsOf,
  egressRoutes,
  parseEgressVia,
} from '../../../../agent/overlay/networks/egress-via.ts';
import { readOptions } from '../../../../agent/overlay/networks/given-options.ts';
import { specOf } from '../../../../agent/overlay/networks/network-spec.ts';
import { withLabelOptions } from '../../../../agent/overlay/networks/option-labels.ts';
import { checkEgressHosts } from '../../../../agent/overlay/networks/protections/egress-hosts.ts';
import { POD_NETWORK } from '../../../../agent/platform/config/defaults.ts';
import { lostProtectionText } from '../../../../proto/networks/protections.ts';
import { CAPABILITY } from '../../../../proto/swim/meta.ts';

const LABEL = 'overlayd.egress-via';
const via = (list: string, more = {}) => ({ name: 'red', labels: { [LABEL]: list, ...more } });

const READERS: Record<string, (text: string) => string | undefined> = {
  create: (text) => specOf(createSpec('red', { opt: [`egress-via=${text}`] })).labels?.[LABEL],
  update: (text) => updateOf({ opt: [`egress-via=${text}`] }).egressVia,
  'an option of a runtime': (text) => readOptions({ 'egress-via': text }).egressVia,
  'a label': (text) => specOf(via(text)).labels?.[LABEL],
};

const VALID = {
  None: 'none',
  'INTERNET@Gw-1.example': 'internet@Gw-1.example',
  'internet@b, internet@a+internet@b': 'internet@b+internet@a',
  '192.168.1.9@a+2001:DB8:0::/64@a': '192.168.1.9/32@a+2001:db8::/64@a',
  '0.0.0.0/0@a+::/0@a': '0.0.0.0/0@a+::/0@a',
};
const INVALID = [
  '',
  '+',
  'a',
  'default',
  '@a',
  'internet@',
  'internet@a@b',
  'internet@a;b',
  'none+internet@a',
  'example.org@a',
  '192.168.1.9/24@a',
  '10.0.0.0/33@a',
  '::ffff:10.0.0.1@a',
];

for (const [name, read] of Object.entries(READERS))
  void t.test(`${name} gives the canonical list`, async (test) => {
    test.strictSame(Object.keys(VALID).map(read), Object.values(VALID));
    for (const text of INVALID)
      test.throws(() => read(text), { message: /is not DESTINATION@HOST/, exitCode: 2 }, text);
  });

void t.test('repeated options join, up to the length of a label', async (test) => {
  const opt = ['egress-via=internet@A', 'mesh', 'egress-via=10.0.0.0/8@b'];
  test.equal(createSpec('red', { opt }).labels?.[LABEL], 'internet@A+10.0.0.0/8@b');
  test.strictSame(updateOf({ opt }), { egressVia: 'internet@A+10.0.0.0/8@b', mesh: true });
  test.equal(
    updateOf({ opt: ['Egress-Via=internet@A', 'egress-via=internet@b'] }).egressVia,
    'internet@A+internet@b',
  );
  test.throws(() => updateOf({ opt: [...opt, 'egress-via=none'] }), /"none" .*is not/);
  test.throws(() => withLabelOptions({ egressVia: 'internet@a' }, via('internet@b').labels), /contradicts/);
  const longest = `internet@${'a'.repeat(118)}+internet@${'b'.repeat(118)}`;
  test.equal(parseEgressVia(longest).length, 255);
  test.throws(() => parseEgressVia(`${longest}b`), /limited to 255 characters/);
});

void t.test('a repeated destination names a standby, and an unreadable list closes all', async (test) => {
  const { labels } = via('internet@b+10.0.0.0/8@a+internet@a');
  test.strictSame(egressRoutes(labels), [
    { destination: 'internet', hosts: ['b', 'a'] },
    { destination: '10.0.0.0/8', hosts: ['a'] },
  ]);
  test.strictSame(egressHostsOf(labels), ['b', 'a']);
  test.strictSame(egressRoutes(via('internet@a+dns:example.org@b').labels), [
    { destination: '0.0.0.0/0', hosts: [] },
    { destination: '::/0', hosts: [] },
  ]);
});

void t.test('only the same list keeps the protection', async (test) => {
  const lists = ['none', 'internet@b', 'internet@a'];
  test.strictSame(
    lists.map((list) => lostProtectionText(via('internet@a'), via(list))),
    ['protected by egress-via', 'protected by egress-via=internet@a', undefined],
  );
  test.equal(lostProtectionText({}, via('internet@a')), undefined);
});

void t.test('a list that cannot take effect is refused', async (test) => {
  const known: Record<string, number | undefined> = {
    server: 0,
    unseen: undefined,
  };
  const hosts = { names: () => Object.keys(known), capabilitiesOf: (host: string) => known[host] };
  const check = (network: ReturnType<typeof via>) => () => checkEgressHosts(network, hosts);
  const refuses = (run: () => unknown, message: RegExp) =>
    test.throws(run, { code: 'OVL_EGRESS_OBSTACLE', exitCode: 2, message });
  const list = 'internet@server';
  refuses(() => specOf({ ...via(list), internal: true }), /it is internal/);
  refuses(() => specOf(via(list, { 'overlayd.host-gateway': 'false' })), /not its gateway/);
  refuses(check(via(list, { 'overlayd.masquerade': 'false' })), /needs NAT/);
  refuses(check(via(`${list}+internet@sever`)), /no member "sever".*server/);
  test.doesNotThrow(check(via('none')));
  test.doesNotThrow(check(via('internet@unseen')));
  const pods = check({ ...via(list), name: POD_NETWORK });
  test.doesNotThrow(pods, 'the name is an ordinary one without Nodes');
  known['node'] = CAPABILITY.node;
  refuses(pods, /ClusterIPs/);
});
