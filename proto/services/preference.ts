/**
 * Decides whether a virtual IP or a mesh port prefers the backends on the host that balances the connection.
 * That host then marks all other backends as spare, and the packet core fails over to them.
 *
 * One backend that declares the preference is enough, because the preference must not come and go while an
 * update replaces the containers.
 */

/** The only value of the label `overlayd.prefer`, and of the options that stand for the label. */
export const SAME_HOST = 'same-host';

export function prefersSameHost(backends: readonly { readonly prefersSameHost?: true }[]): boolean {
  return backends.some((backend) => backend.prefersSameHost);
}
