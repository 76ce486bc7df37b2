/**
 * Names a setting of the daemon in a message, at the place where this user can change it with effect.
 *
 * A flag overrides a variable, which overrides the file, so a setting that was given is named where it was
 * given. Any other is named where this daemon gets its other settings.
 */
export const DEFAULT_CONFIG = '/etc/overlayd/overlayd.yaml';

export interface SettingSources {
  /** The keys that were given as flags of `overlayd run`. */
  readonly flags: readonly string[];
  readonly environment: Readonly<Record<string, string | undefined>>;
  /** The configuration file in use. */
  readonly file: string | undefined;
}

let inUse: SettingSources | undefined;

/** Applies to this thread only. */
export function useSettingSources(sources: SettingSources): void {
  inUse = sources;
}

/** `advertise-addr` → `OVERLAYD_ADVERTISE_ADDR`. */
export function environmentName(flag: string): string {
  return `OVERLAYD_${flag.toUpperCase().replaceAll('-', '_')}`;
}

/**
 * A noun phrase for "Set …", "Correct …" or "Remove …": `data-port in /etc/overlayd/overlayd.yaml`, or with
 * a value `"io: batch" in /etc/overlayd/overlayd.yaml`. Call it when the message is made, not in a constant.
 */
export function setting(key: string, value?: string | number | true): string {
  const { flags, environment, file } = inUse ?? {
    flags: [],
    environment: process.env,
    file: process.env['OVERLAYD_CONFIG'] || undefined,
  };
  const flag = key.replace(/^(network|static-peer)s$/, '$1');
  const name = environmentName(flag);
  const variable = value === undefined ? name : `${name}=${value}`;
  const asFlag =
    value === undefined
      ? `--${flag} of "overlayd run"`
      : `--${flag}${value === true ? '' : ` ${value}`} for "overlayd run"`;
  if (flags.includes(key)) return asFlag;
  if (environment['DOCKER_MANAGED_PLUGIN']) return `${variable} with "docker plugin set"`;
  if (file === undefined && environment['KUBERNETES_SERVICE_HOST'])
    return `${variable} in the DaemonSet overlayd`;
  if (file === undefined && flags.length > 0 && !environment[name]) return asFlag;
  // A daemon in a container may have variables alone.
  const hasOnlyVariables = file === undefined && environment['OVERLAYD_JOIN'];
  if (environment[name] || hasOnlyVariables) return `${variable} in the daemon's environment`;
  return `${value === undefined ? key : `"${key}: ${value}"`} in ${file ?? DEFAULT_CONFIG}`;
}

/** A whole fix. A restart applies every setting, and containers keep their interfaces. */
export function setAndRestart(key: string, value: string | number | true): string {
  return `Set ${setting(key, value)}, and restart overlayd.`;
}
