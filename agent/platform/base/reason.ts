/** Readable descriptions of the error codes of files, sockets and name resolution. */

const WORDS: Readonly<Record<string, string>> = {
  EACCES: 'permission denied',
  EPERM: 'operation not permitted',
  ENOENT: 'it does not exist',
  ENOTDIR: 'a component of its path is not a directory',
  EISDIR: 'it is a directory',
  EEXIST: 'it already exists',
  EROFS: 'the file system is read-only',
  ENOSPC: 'the disk is full',
  EDQUOT: 'the disk quota is exceeded',
  EIO: 'the disk reports an error',
  EMFILE: 'this process has too many open files',
  ENFILE: 'the system has too many open files',
  EBUSY: 'it is in use',
  ENODEV: 'there is no such device',
  EINVAL: 'the kernel rejects it as invalid',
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
  ENOTFOUND: 'the host name is not known',
  EAI_AGAIN: 'the name cannot be resolved: no DNS server responds',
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
