import * as libc from '../../agent/platform/io/libc.ts';

/** Sets a socket option whose value is an int. */
export function setOption(fd: number, level: number, name: number, value: number): void {
  libc.setsockopt(fd, level, name, new Uint8Array(Int32Array.of(value).buffer), 4);
}
