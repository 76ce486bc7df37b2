/** The hidden command with which `ssh` starts the host's end of a link. Every command loads this file. */
export const HOST_END = '__link';
