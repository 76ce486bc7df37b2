import tap from 'tap';
import {
  environmentName,
  setAndRestart,
  setting,
  useSettingSources,
} from '../../../../agent/platform/base/setting.ts';
import type { SettingSources } from '../../../../agent/platform/base/setting.ts';
import { OPTIONS } from '../../../../agent/platform/config/options.ts';

function named(sources: Partial<SettingSources>): string[] {
  useSettingSources({ flags: [], environment: {}, file: undefined, ...sources });
  return [setting('io'), setting('io', 'batch')];
}

const AS_FLAG = ['--io of "overlayd run"', '--io batch for "overlayd run"'];

void tap.test('a setting is named in the file, unless a flag or a variable overrides it', async (t) => {
  const file = '/srv/a.yaml';
  const environment = { OVERLAYD_IO: 'dgram' };
  t.strictSame(named({ file, flags: ['join'] }), ['io in /srv/a.yaml', '"io: batch" in /srv/a.yaml']);
  t.strictSame(named({ file, environment }), [
    "OVERLAYD_IO in the daemon's environment",
    "OVERLAYD_IO=batch in the daemon's environment",
  ]);
  t.strictSame(named({ file, environment, flags: ['io'] }), AS_FLAG);
});

void tap.test('without a file, a setting is named where the daemon gets its other settings', async (t) => {
  t.equal(named({})[0], 'io in /etc/overlayd/overlayd.yaml');
  t.equal(
    setAndRestart('open', true),
    'Set "open: true" in /etc/overlayd/overlayd.yaml, and restart overlayd.',
  );
  t.strictSame(named({ flags: ['join'] }), AS_FLAG);
  t.equal(setting('open', true), '--open for "overlayd run"');
  t.equal(named({ environment: { OVERLAYD_JOIN: 'a' } })[0], "OVERLAYD_IO in the daemon's environment");
  const pod = { flags: ['kubernetes'], environment: { KUBERNETES_SERVICE_HOST: '10.96.0.1' } };
  t.equal(named(pod)[1], 'OVERLAYD_IO=batch in the DaemonSet overlayd');
  t.equal(
    named({ environment: { DOCKER_MANAGED_PLUGIN: 'overlayd' } })[0],
    'OVERLAYD_IO with "docker plugin set"',
  );
});

void tap.test('each key is named with its real flag and variable', async (t) => {
  for (const { key, flag } of OPTIONS) {
    named({ flags: [key] });
    t.equal(setting(key), `--${flag} of "overlayd run"`);
    named({ environment: { [environmentName(flag)]: 'x' } });
    t.equal(setting(key), `${environmentName(flag)} in the daemon's environment`);
  }
});
