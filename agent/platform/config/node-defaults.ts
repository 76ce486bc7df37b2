/** The defaults and the restrictions that the option `kubernetes` brings. */
import type { Address } from '../../../proto/env.ts';
import { DEFAULT_GOSSIP_PORT, NODE_GOSSIP_PORT, POD_NETWORK } from './defaults.ts';
import { configError } from './layer.ts';
import type { RawConfig } from './options.ts';
import { isTokenText } from './token.ts';
import { setting } from '../base/setting.ts';

/** A Node has no default network, which would be the pod range of k3s, and no other container runtime. */
const KUBERNETES_DEFAULTS: RawConfig = {
  networks: [],
  'gossip-port': NODE_GOSSIP_PORT,
  'docker-socket': 'none',
  'docker-plugin': 'none',
  'podman-socket': 'none',
  'ip-forward': 'on',
  hairpin: 'on',
};

/**
 * The gossip address that a host has now, if it is a Node that has changed from this one to the Nodes' port.
 */
export function movedAddress({ ip, port }: Address): Address | undefined {
  return port === DEFAULT_GOSSIP_PORT ? { ip, port: NODE_GOSSIP_PORT } : undefined;
}

/** Adds the defaults of a Kubernetes Node. Throws OverlaydError for options that do not fit `kubernetes`. */
export function withNodeDefaults(raw: RawConfig, locate: (key: keyof RawConfig) => string): RawConfig {
  const refuse = (key: keyof RawConfig, message: string, hint = `Remove ${key}.`): never => {
    throw configError([{ where: locate(key), message }], hint);
  };
  if (raw.kubernetes !== true)
    return raw['pod-subnet'] === undefined
      ? raw
      : refuse('pod-subnet', 'pod-subnet is an option of kubernetes');
  if (raw.init === true) refuse('init', 'with kubernetes, the Nodes choose the one that creates the cluster');
  if (raw.join?.some(isTokenText) === true)
    refuse(
      'join',
      'with kubernetes, the token comes from a Secret',
      'Put the token into the Secret "overlayd".',
    );
  if (raw['host-link'] === 'off')
    refuse('host-link', 'the kubelet and kube-proxy reach pods only through the host link');
  if (raw.networks?.some(({ name }) => name === POD_NETWORK) === true)
    refuse(
      'networks',
      `with kubernetes, the Nodes create network "${POD_NETWORK}"`,
      `Set ${setting('pod-subnet')} instead.`,
    );
  return { ...KUBERNETES_DEFAULTS, ...raw };
}
