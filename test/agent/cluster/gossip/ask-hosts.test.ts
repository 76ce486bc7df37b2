/** Every host that is asked has an answer, or the reason for none. */
import tap from 'tap';
import { askHosts } from '../../../../agent/cluster/gossip/ask-hosts.ts';

void tap.test('each host is asked once, and has an answer or the reason for none', async (t) => {
  const asked: string[] = [];
  const { answers, unanswered } = await askHosts(['up', 'silent', 'down', 'up'], {
    stateOf: (host) => (host === 'down' ? 'host-down' : 'answers'),
    ask: async (host) => (asked.push(host) && host === 'silent' ? undefined : 7),
  });
  t.strictSame(asked, ['up', 'silent']);
  t.strictSame([...answers], [['up', 7]]);
  t.strictSame(
    [...unanswered],
    [
      ['down', 'host-down'],
      ['silent', 'no-answer'],
    ],
  );
});

void tap.test('no host is asked after the total time', async (t) => {
  const { unanswered } = await askHosts(['up'], { ask: async () => 7, totalMs: 0 });
  t.strictSame([...unanswered], [['up', 'no-answer']]);
});
