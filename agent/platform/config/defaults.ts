/** Defaults that the daemon and its clients share. */

export { DEFAULT_CONFIG } from '../base/setting.ts';
export const DEFAULT_SOCKET = '/run/overlayd/overlayd.sock';
/** The interface between this host's kernel and the packet core. */
export const HOST_LINK = 'overlayd0';
export const DEFAULT_STATE_DIR = '/var/lib/overlayd';
export const DEFAULT_DOCKER_SOCKET = '/run/docker.sock';
export const DEFAULT_DOCKER_PLUGIN = '/run/docker/plugins/overlayd.sock';
/** The network of the pods of Kubernetes. */
export const POD_NETWORK = 'pods';

export const DEFAULT_GOSSIP_PORT = 7946;
/** The default on a Kubernetes Node, where MetalLB needs the usual port. */
export const NODE_GOSSIP_PORT = 7956;

export const FAST_PATH_MODES = ['on', 'local', 'off'] as const;
