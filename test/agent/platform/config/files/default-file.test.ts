/** Which configuration file is read, and what `config check` accepts. */
import { chmodSync } from 'node:fs';
import { join } from 'node:path';
import tap from 'tap';
import { chooseConfigFile } from '../../../../../agent/platform/config/files/default-file.ts';
import { readKeyringFile } from '../../../../../agent/platform/config/files/keyring-file.ts';
import { inProcess } from '../../cli/overlayd.ts';

void tap.test('the flag, then the variable, then the default file if it exists', async (t) => {
  const directory = t.testdir({ 'overlayd.yaml': '' });
  const file = join(directory, 'overlayd.yaml');
  t.strictSame(chooseConfigFile('flag', { OVERLAYD_CONFIG: 'variable' }, file), { path: 'flag' });
  t.strictSame(chooseConfigFile(undefined, { OVERLAYD_CONFIG: 'variable' }, file), { path: 'variable' });
  t.strictSame(chooseConfigFile(undefined, {}, file), { path: file });
  t.strictSame(chooseConfigFile(undefined, {}, join(directory, 'absent.yaml')), { path: undefined });
  t.strictSame(chooseConfigFile(undefined, { OVERLAYD_CONFIG: '' }, file), { path: undefined });
  t.strictSame(chooseConfigFile('', { OVERLAYD_CONFIG: 'variable' }, file), { path: undefined });
});

void tap.test('config check of a file for another host', async (t) => {
  const good = `advertise-addr: 10.255.113.99
keyring: /nowhere/keyring
networks: [{ name: jumbo, vni: 7, mtu: 8950 }]
`;
  const directory = t.testdir({
    'good.yaml': good,
    'wrong.yaml': `${good}data-port: 7946\n`,
    'ipv6.yaml': 'static-peers: [{ ip: "2001:db8::7", network: overlay }]\n',
  });
  const check = (name: string, ...flags: string[]): ReturnType<typeof inProcess> =>
    inProcess(['config', 'check', ...flags], { OVERLAYD_CONFIG: join(directory, name) });
  t.match(await check('good.yaml'), { status: 2, stderr: /not an address of this machine\n.*--other-host/ });
  t.match(await check('good.yaml', '--other-host'), { status: 0, stdout: /good\.yaml: good/, stderr: /^$/ });
  t.match(await check('ipv6.yaml', '--other-host'), { status: 0 });
  t.match(await check('wrong.yaml', '--other-host'), {
    status: 2,
    stderr: /wrong\.yaml:4:1: gossip and data/,
  });
});

void tap.test('a comment may follow a key in the keyring', async (t) => {
  const key = Buffer.alloc(32, 7).toString('base64');
  const directory = t.testdir({ plain: `${key}\n`, commented: `  # the primary\r\n${key}  # since May\r\n` });
  const fingerprints = (name: string): string[] => {
    chmodSync(join(directory, name), 0o600);
    return readKeyringFile(join(directory, name)).map(({ fingerprint }) => fingerprint);
  };
  t.strictSame(fingerprints('commented'), fingerprints('plain'));
});
