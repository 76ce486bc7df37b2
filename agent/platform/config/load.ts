/**
 * Merges all sources (flags over environment over file over defaults) and records where each value came from.
 */
import {
  locateEnvironment,
  locateFlag,
  readEnvironment,
  readFlags,
  unknownVariables,
} from './environment.ts';
import type { Environment, FlagValues } from './environment.ts';
import { readConfigFile } from './files/file.ts';
import type { Locate } from './layer.ts';
import { withNodeDefaults } from './node-defaults.ts';
import { OPTIONS, optionValues } from './options.ts';
import { resolveConfig } from './resolve.ts';
import type { RunConfig } from './run-config.ts';
import type { ConfigKey, OptionValues, RawConfig } from './options.ts';
import { shownJoinValue } from './token.ts';
import type { Machine } from './underlay.ts';

export interface Sources {
  readonly flags: FlagValues;
  readonly environment: Environment;
  /** Path of the YAML file; empty: none; undefined: none, unless the environment names one. */
  readonly configFile: string | undefined;
}

export interface Origin {
  readonly source: 'flag' | 'environment' | 'file' | 'default';
  /** For messages: `--join`, `OVERLAYD_JOIN`, `overlayd.yaml:3:1`, `default`. */
  readonly where: string;
}

export interface LoadedConfig {
  readonly config: RunConfig;
  readonly origins: ReadonlyMap<ConfigKey, Origin>;
  /** For the log; none of them prevents the start. */
  readonly warnings: readonly string[];
}

interface Layer {
  readonly source: Origin['source'];
  readonly values: RawConfig;
  readonly locate: Locate;
}

/** Throws OverlaydError. */
export async function loadConfig(sources: Sources, machine: Machine): Promise<LoadedConfig> {
  const layers: Layer[] = [
    { source: 'flag', values: readFlags(sources.flags), locate: locateFlag },
    { source: 'environment', values: readEnvironment(sources.environment), locate: locateEnvironment },
  ];
  const path = sources.configFile ?? sources.environment['OVERLAYD_CONFIG'];
  if (path !== undefined && path !== '') layers.push({ source: 'file', ...readConfigFile(path) });
  const { given, origins } = merge(layers);
  const locate = (key: ConfigKey): string => origins.get(key)?.where ?? key;
  const merged = withNodeDefaults(given, locate);
  const config = await resolveConfig(merged, machine, locate);
  const warnings = unknownVariables(sources.environment).map(({ name, nearest }) =>
    nearest === undefined ? `unknown variable ${name}` : `unknown variable ${name}; did you mean ${nearest}?`,
  );
  const settings = OPTIONS.map(({ key, default: fallback = 'none' }) => ({
    key,
    value: (key === 'join' ? merged.join?.map(shownJoinValue) : merged[key]) ?? fallback,
    from: origins.get(key)?.where ?? 'default',
  }));
  const chosen = config.isKubernetes && { isGossipPortChosen: given['gossip-port'] === undefined };
  return { config: { ...config, ...chosen, settings }, origins, warnings };
}

/**
 * The options of a configuration that does not load, as far as their flags and variables are valid. A pod
 * needs them to report its failure.
 */
export function validOptions({ flags, environment }: Sources): OptionValues {
  const raw: RawConfig = {};
  const add = (read: () => RawConfig): void => {
    try {
      Object.assign(raw, read());
    } catch {
      // `loadConfig` reports this value.
    }
  };
  for (const [name, text] of Object.entries(environment)) add(() => readEnvironment({ [name]: text }));
  for (const [key, value] of Object.entries(flags)) add(() => readFlags({ [key]: value }));
  return optionValues(raw);
}

/** A list replaces the list from a source with lower precedence; lists are not merged. */
function merge(layers: readonly Layer[]): { given: RawConfig; origins: Map<ConfigKey, Origin> } {
  const merged: Record<string, unknown> = {};
  const origins = new Map<ConfigKey, Origin>();
  for (const { key } of OPTIONS) {
    const layer = layers.find(({ values }) => values[key] !== undefined);
    if (layer === undefined) {
      origins.set(key, { source: 'default', where: 'default' });
    } else {
      merged[key] = layer.values[key];
      origins.set(key, { source: layer.source, where: layer.locate([key]) });
    }
  }
  return { given: merged, origins };
}
