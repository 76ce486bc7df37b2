/**
 * Interface of attachments to the adapters of container runtimes. An attachment is an endpoint whose
 * interface overlayd itself moves into a network namespace and configures there.
 *
 * Errors are OverlaydError. Exit code 2 means an invalid request, and 5 an unknown network, namespace or
 * attachment.
 */
import type { EndpointPolicy } from '../../../proto/policy/declared.ts';
import type { NetworkSpec } from '../../overlay/networks/interface.ts';
import type { Start } from '../starts/start-checks.ts';
import type { Attachment, AttachRequest, Description } from './schemas.ts';

/** Identifies an attachment. These are the only values that every runtime repeats when it removes one. */
export type AttachmentKey = Pick<AttachRequest, 'network' | 'container' | 'interface'>;

/** What a runtime's watcher can report about an attachment. */
export type Report = Description & Pick<Attachment, 'project'>;

export interface NetworkAddressing {
  readonly subnets: readonly { readonly subnet: string; readonly gateway: string | undefined }[];
  readonly internal: boolean;
}

/**
 * The state in which a runtime expects an attachment. Other programs may have changed the interface with the
 * runtime's knowledge.
 */
export interface Expectation {
  readonly netns: string;
  readonly mac: string;
  /** The attachment's addresses that the interface must still have. */
  readonly ips: readonly string[];
  /** The gateways through which a default route must lead. */
  readonly gateways: readonly string[];
}

/** What an adapter knows about a container beyond its request. */
export interface CallerFacts extends Pick<Start, 'createdMs' | 'isOrchestrated' | 'ignored'> {
  /** An attachment with the same key is replaced only if its interface is no longer in the namespace. */
  readonly isExclusive?: boolean | undefined;
  /** Replaces the rules of the request. */
  readonly policy?: EndpointPolicy | undefined;
  /** The DNS servers that get the container's queries for outside names, instead of the host's. */
  readonly upstream?: readonly string[] | undefined;
  /** The container's Compose project. */
  readonly project?: string | undefined;
  /** The aliases that precede the container's short ID get virtual IPs. */
  readonly wantsVip?: boolean;
}

export interface Attachments {
  /**
   * Allocates addresses, configures the interface in the namespace, publishes the ports and announces the
   * names. Either all of this happens or nothing. The request is validated here. An attachment with the same
   * key is replaced.
   */
  add(request: AttachRequest, facts?: CallerFacts): Promise<Attachment>;
  /** Undefined if there is no such attachment. */
  find(key: AttachmentKey): Attachment | undefined;
  list(): Attachment[];
  /** Changes names, service, preference or health. Rejects for an unknown ID. */
  describe(id: string, description: Description): Promise<Attachment>;
  /**
   * Like `describe`, for a watcher that reports the same again after a restart. It stores the change in the
   * background, because health checks often fail just while the disk stalls.
   */
  report(id: string, description: Report): Promise<Attachment>;
  /** Waits for an `add` of the same key that is in progress. Does nothing if there is no such attachment. */
  remove(key: AttachmentKey): Promise<void>;
  /**
   * Rejects unless the attachment exists, and its interface is up and as expected. The code
   * OVL_ATTACHMENT_BROKEN means a permanent fault.
   */
  check(key: AttachmentKey, expected: Expectation): Promise<void>;
  /**
   * Removes the runtime's attachments on the network, except those that are listed. A failure does not stop
   * the other removals.
   */
  keepOnly(runtime: string, network: string, kept: readonly Omit<AttachmentKey, 'network'>[]): Promise<void>;
  /** Why `add` would fail on this network at the moment, as a sentence; undefined if the host is ready. */
  whyNotReady(network: string): string | undefined;
  /**
   * Returns the subnets of a network. It creates a missing network, and rejects if an existing one differs
   * from `spec`.
   */
  ensureNetwork(spec: NetworkSpec): Promise<NetworkAddressing>;
}
