/** Defaults that the daemon and its clients share. */

export const DEFAULT_CONFIG = '/etc/overlayd/overlayd.yaml';
export const DEFAULT_SOCKET = '/run/overlayd/overlayd.sock';
/** The interface between this host's kernel and the packet core. */
export const HOST_LINK = 'overlayd0';
export const DEFAULT_STATE_DIR = '/var/lib/overlayd';
