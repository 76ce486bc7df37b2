/** Checks a configuration file that no daemon runs with, and the files that it names. */
import { existsSync } from 'node:fs';
import { addressOf } from '../../../proto/prefix.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { findingOf } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { canonicalIp } from '../../platform/config/address.ts';
import { DEFAULT_CONFIG } from '../../platform/config/defaults.ts';
import { readConfigFile } from '../../platform/config/files/file.ts';
import { loadConfig } from '../../platform/config/load.ts';
import type { RunConfig } from '../../platform/config/run-config.ts';
import { thisMachine } from '../../platform/config/underlay.ts';
import type { Machine } from '../../platform/config/underlay.ts';
import { checkAccess } from '../../cluster/enrolment/access.ts';
import { checkIdentitiesFile } from '../../cluster/identity/checks.ts';
import { checkKeyringFile } from '../../cluster/keyring/checks.ts';
import { checkStateDir } from '../../platform/store/checks.ts';
import { FORMAT_ERROR } from '../../platform/store/format-file.ts';
import { output } from './command.ts';

/** The flags and variables that can give a daemon its cluster, in the output of `systemctl show`. */
const ACCESS_IN_UNIT = /--(open|keyring|init|join)\b|OVERLAYD_(OPEN|KEYRING|INIT|JOIN)=|^EnvironmentFiles=./m;

export async function checkConfigFile(configFile: string): Promise<Finding[]> {
  try {
    const { config } = await loadConfig({ flags: {}, environment: {}, configFile }, thisMachine);
    return [
      ...(await checkAccessSettings(config, configFile)),
      ...checkKeyringFile(config.keyringFile),
      ...checkIdentitiesFile(config.identitiesFile),
    ];
  } catch (error) {
    return checkRefusedConfig(configFile, withOtherHostHint(error));
  }
}

/** The refusal of `checkAccess`, unless its inputs are hidden from this user or from this file. */
export async function checkAccessSettings(
  config: RunConfig,
  configFile = DEFAULT_CONFIG,
): Promise<Finding[]> {
  try {
    checkAccess(config);
    return [];
  } catch (error) {
    const isStateHidden = existsSync(config.stateDir) && !existsSync(`${config.stateDir}/.`);
    if (isStateHidden) return [];

    const show = ['show', '--property=ExecStart,Environment,EnvironmentFiles', 'overlayd.service'];
    const unit = configFile === DEFAULT_CONFIG ? await output('systemctl', show) : '';
    return ACCESS_IN_UNIT.test(unit) ? [] : [findingOf('config', error)];
  }
}

/** Checks the values and how they fit together, but nothing that depends on the machine. */
export async function checkConfigOfOtherHost(configFile: string): Promise<Finding[]> {
  try {
    const { values } = readConfigFile(configFile);
    // Without an address in the file, a placeholder of the static peers' family is used (RFC 6666, RFC 7600).
    const isIpv6 = values['static-peers']?.[0]?.ip.includes(':') === true;
    const option = values['advertise-addr'];
    const ip =
      canonicalIp(addressOf(option ?? '')) ?? values['data-path-addr'] ?? (isIpv6 ? '100::1' : '192.0.0.8');
    const ips = [ip, values['data-path-addr'] ?? ip];
    await loadConfig({ flags: {}, environment: {}, configFile }, machineWith(ips, option ?? 'underlay'));
    return [];
  } catch (error) {
    return findingPerLine(error);
  }
}

/** A host of which only some addresses are known. Every MTU fits its underlay. */
function machineWith(ips: readonly string[], interfaceName: string): Machine {
  return {
    ...thisMachine,
    hostName: () => 'other-host',
    defaultAddress: () => Promise.resolve(ips[0]),
    lookup: () => Promise.resolve([]),
    membersBefore: () => [],
    underlayBefore: () => undefined,
    addressBefore: () => ({}),
    addresses: () => ips.map((ip) => ({ ip, interfaceName })),
    mtu: () => Promise.resolve(Infinity),
  };
}

function withOtherHostHint(error: unknown): unknown {
  if (!(error instanceof OverlaydError) || error.code !== 'OVL_ADDR_NOT_LOCAL') return error;
  const hint = `${error.hint} If the file is for another host, use "overlayd config check --other-host".`;
  return new OverlaydError(error.code, error.message, { hint });
}

function findingPerLine(error: unknown): Finding[] {
  const { what, ...rest } = findingOf('config', error);
  return what.split('\n').map((line) => ({ ...rest, what: line }));
}

/** One finding for each wrong line. If the file can be parsed, the files that it names are checked too. */
export function checkRefusedConfig(configFile: string | undefined, error: unknown): Finding[] {
  if (error instanceof OverlaydError && error.code === FORMAT_ERROR)
    return checkStateDir(String(error.details['stateDir']));

  const stateDir = valueIn(configFile, 'state-dir');
  return [
    ...findingPerLine(error),
    ...checkKeyringFile(valueIn(configFile, 'keyring')),
    ...checkIdentitiesFile(valueIn(configFile, 'identities')),
    ...(stateDir === undefined ? [] : checkStateDir(stateDir)),
  ];
}

type PathKey = 'socket' | 'docker-socket' | 'docker-plugin' | 'keyring' | 'identities' | 'state-dir';

/** Errors in the file are ignored here; loadConfig reports them. */
export function valueIn(configFile: string | undefined, key: PathKey): string | undefined {
  try {
    return configFile === undefined ? undefined : readConfigFile(configFile).values[key];
  } catch {
    return undefined;
  }
}
