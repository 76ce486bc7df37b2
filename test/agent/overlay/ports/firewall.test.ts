/** Which rules of the user keep clients from a published port. */
import t from 'tap';
import { readRules } from '../../../../agent/overlay/gateway/saved-rules.ts';
import { findBlockingRule } from '../../../../agent/overlay/ports/checks/blocking-rules.ts';

function found(rules: readonly string[], port = 8080): string | undefined {
  const lines = ['*filter', ':FORWARD DROP [0:0]', ':DOCKER-USER - [0:0]', ':office - [0:0]'];
  const jumps = ['-A FORWARD -j DOCKER-USER', '-A FORWARD -j OVERLAYD', '-A FORWARD -j DROP'];
  const saved = readRules([...lines, ...jumps, ...rules].join('\n'));
  const { rule, isForSomeClients } =
    findBlockingRule(saved, { name: '80/tcp', protocol: 'tcp', hostPort: 80, ip: '10.42.0.2', port }) ?? {};
  return rule && `${isForSomeClients === true ? 'some: ' : ''}${rule}`;
}

void t.test('what comes before our rules, and concerns the port', async (sub) => {
  const drop = '-A DOCKER-USER -p tcp -m tcp --dport 8080 -j DROP';
  sub.equal(found([]), undefined, "rules behind ours are in nobody's way");
  sub.equal(found([drop]), drop);
  sub.equal(found([drop], 8081), undefined);
  const range = '-A DOCKER-USER -p tcp -m multiport --dports 80,8000:8100 -j REJECT --reject-with tcp-reset';
  sub.equal(found([range]), range);
  sub.equal(found(['-A DOCKER-USER -p udp -j DROP']), undefined);
  sub.equal(found(['-A DOCKER-USER -o docker0 -j DROP']), undefined);
  sub.equal(found(['-A DOCKER-USER ! -o docker0 -j DROP']), '-A DOCKER-USER ! -o docker0 -j DROP');
  sub.equal(found(['-A DOCKER-USER -m conntrack --ctstate INVALID -j DROP']), undefined);
  sub.equal(found(['-A DOCKER-USER -j RETURN', drop]), undefined);
  sub.equal(found(['-A DOCKER-USER -p tcp -m multiport ! --dports 8080,443 -j DROP']), undefined);
  sub.equal(found([drop.replace('-p', '-d 10.42.0.2/32 -p').replace('DROP', 'ACCEPT'), drop]), undefined);
  sub.equal(found([drop.replace('-p', '-d 10.42.0.3/32 -p').replace('DROP', 'ACCEPT'), drop]), drop);
  sub.equal(found(['-A DOCKER-USER ! -d 10.42.0.0/16 -j DROP']), undefined);
  const isolation = [':DOCKER-INTERNAL - [0:0]', '-A DOCKER-INTERNAL -i br-1 ! -o br-1 -j DROP'];
  sub.equal(
    found([...isolation, '-A DOCKER-USER -j DOCKER-INTERNAL']),
    undefined,
    "Docker's own rules are intended",
  );
});

void t.test('a rule for some clients, and one in a chain of its own', async (sub) => {
  const others = '-A DOCKER-USER ! -s 192.0.2.0/24 -i eth0 -j DROP';
  sub.equal(found([others]), `some: ${others}`);
  const chain = ['-A DOCKER-USER -i eth0 -j office', '-A office -j DOCKER-USER', '-A office -j DROP'];
  sub.equal(found(chain), 'some: -A office -j DROP');
});
