/** The constraints that are not about a host's name. */
import tap from 'tap';
import { placed } from './projects.ts';

const where = (...constraints: string[]): object => ({
  deploy: { mode: 'global', placement: { constraints } },
});

void tap.test('a constraint that every host meets is accepted', async (t) => {
  for (const text of ['node.platform.os == linux', 'Node.Platform.OS==Linux', 'node.platform.os != windows'])
    t.strictSame(placed({ agent: where(text, 'node.hostname != b') }).services[0]?.hosts, ['a', 'c'], text);
});

void tap.test('one error lists all other constraints', async (t) => {
  const services = {
    panel: where('node.role == manager', 'node.platform.os == linux'),
    db: where('node.role==manager', 'node.labels.disk != hdd'),
    iis: where('node.platform.os == windows', 'node.platform.os != linux', 'node.hostname = a'),
  };
  t.throws(() => placed(services), {
    code: 'OVL_COMPOSE_PLACEMENT',
    message: [
      'services "panel", "db" have the constraint "node.role == manager"',
      'service "db" has the constraint "node.labels.disk != hdd"',
      'service "iis" has the constraint "node.platform.os == windows"',
      'service "iis" has the constraint "node.platform.os != linux"',
      'service "iis" has the constraint "node.hostname = a", but overlayd knows only node.hostname with == or !=',
    ].join('; '),
  });
});

void tap.test('a global job runs on all hosts', async (t) => {
  t.strictSame(placed({ prune: { deploy: { mode: 'global-job' } } }).services[0]?.hosts, ['a', 'b', 'c']);
});
