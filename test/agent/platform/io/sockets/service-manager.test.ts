/** sd_notify(3) by us, and the watchdog that the packet loop feeds. */
import { join } from 'node:path';
import { mock } from 'node:test';
import tap from 'tap';
import { feedWatchdog } from '../../../../../agent/run/watchdog.ts';
import { ServiceManager } from '../../../../../agent/platform/io/sockets/service-manager.ts';
import { scratchDirectory } from '../../api/fake-view.ts';
import { UnixReceiver } from '../../../unix-receiver.ts';

for (const kind of ['a path', 'the abstract namespace'] as const) {
  void tap.test(`messages to ${kind}`, async (t) => {
    const name = kind === 'a path' ? join(scratchDirectory(), 'notify') : `@overlayd-test-${process.pid}`;
    const receiver = new UnixReceiver(name);
    t.teardown(() => receiver.close());
    const manager = new ServiceManager({ NOTIFY_SOCKET: name });
    const before = Number(process.hrtime.bigint() / 1_000n);
    manager.ready('h1\nis up');
    manager.reloading();
    manager.alive();
    manager.stopping();
    const [ready, reloading, alive, stopping] = receiver.take();
    t.equal(ready, 'READY=1\nSTATUS=h1 is up');
    const [, usec = '0'] = /^RELOADING=1\nMONOTONIC_USEC=(\d+)$/.exec(reloading ?? '') ?? [];
    const now = Number(process.hrtime.bigint() / 1_000n);
    t.ok(Number(usec) <= now && Number(usec) >= before, 'the clock that systemd compares with');
    t.equal(alive, 'WATCHDOG=1');
    t.equal(stopping, 'STOPPING=1');
  });
}

void tap.test('without a manager, or with one that is gone, nothing happens', async (t) => {
  for (const NOTIFY_SOCKET of [undefined, '', 'relative', `/${'x'.repeat(200)}`, '/nowhere/notify']) {
    const manager = new ServiceManager({ NOTIFY_SOCKET });
    manager.ready('x');
    manager.stopping();
    t.equal(manager.watchdogMs, undefined);
  }
});

void tap.test('the watchdog is ours when its pid is', async (t) => {
  const of = (more: Record<string, string>, pid = 7) =>
    new ServiceManager({ NOTIFY_SOCKET: '@x', WATCHDOG_USEC: '20000000', ...more }, pid).watchdogMs;
  t.equal(of({}), 20_000);
  t.equal(of({ WATCHDOG_PID: '7' }), 20_000);
  t.equal(of({ WATCHDOG_PID: '8' }), undefined);
  t.equal(of({ WATCHDOG_USEC: 'soon' }), undefined);
  t.equal(new ServiceManager({ WATCHDOG_USEC: '1' }).watchdogMs, undefined, 'nobody to tell');
});

void tap.test('fed while the packet loop beats, silent when it hangs', async (t) => {
  mock.timers.enable({ apis: ['setInterval'] });
  t.teardown(() => mock.timers.reset());
  let fed = 0;
  let ageMs = 5;
  const stop = feedWatchdog({ watchdogMs: 80, alive: () => fed++ }, () => ageMs);
  const feedsInOnePeriod = (): number => {
    fed = 0;
    for (let ms = 0; ms < 80; ms++) mock.timers.tick(1);
    return fed;
  };
  t.equal(feedsInOnePeriod(), 4, 'a loop that beats');
  ageMs = 50;
  t.equal(feedsInOnePeriod(), 0, 'a loop that hangs');
  ageMs = 5;
  t.equal(feedsInOnePeriod(), 4, 'a loop that beats again');
  stop();
  t.equal(feedsInOnePeriod(), 0, 'after the end');
  feedWatchdog({ watchdogMs: undefined, alive: () => t.fail('nobody watches') }, () => 0)();
});
