/** Why a file, a socket or a name failed, in words for people in place of the kernel's. */

const WORDS: Readonly<Record<string, string>> = {
  EACCES: 'permission denied',
  EPERM: 'not permitted',
  ENOENT: 'it does not exist',
  ENOTDIR: 'a part of its path is not a folder',
  EISDIR: 'it is a folder',
  EEXIST: 'it exists already',
  EROFS: 'the file system is read-only',
  ENOSPC: 'the disk is full',
  EDQUOT: 'the disk quota is used up',
  EIO: 'the disk reports an error',
  EMFILE: 'this process has too many open files',
  ENFILE: 'the system has too many open files',
  EBUSY: 'it is in use',
  ENODEV: 'there is no such device',
  EINVAL: 'the kernel does not accept it',
  EOPNOTSUPP: 'the kernel does not support it',
  ENOMEM: 'there is no memory left',
  EADDRINUSE: 'it is in use by another process',
  EADDRNOTAVAIL: 'it is not an address of this host',
  ECONNREFUSED: 'nothing listens there',
  ECONNRESET: 'the other side closed the connection',
  EPIPE: 'the other side closed the connection',
  ETIMEDOUT: 'no answer in time',
  EHOSTUNREACH: 'the host cannot be reached',
  ENETUNREACH: 'there is no route to its network',
  EHOSTDOWN: 'the host is down',
  ENOTFOUND: 'there is no host of this name',
  EAI_AGAIN: 'the name cannot be resolved: no name server answers',
};

/** Errors without a known code keep their message. */
export function reasonOf(error: unknown): string {
  const { code, message = String(code ?? error) } = error as {
    readonly code?: unknown;
    readonly message?: string;
  };
  const name = typeof code === 'string' ? code : (/\bE[A-Z_]{3,}\b/.exec(message)?.[0] ?? '');
  return WORDS[name] ?? message;
}
