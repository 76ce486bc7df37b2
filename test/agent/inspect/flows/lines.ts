/** Builds the lines of flow logs for tests. */
import { deniedQueryEnd, withDnsNames } from '../../../../agent/inspect/flows/dns-names.ts';
import type { ContainerPolicy, Decision, FlowEnd, Line } from '../../../../agent/inspect/flows/schemas.ts';

export const NOW = Date.UTC(2026, 0, 1);

export const OPEN: Decision = { verdict: 'allowed', cause: 'open' };
export const AUDITED: Decision = { verdict: 'audited', cause: 'no-rule' };
export const DENIED: Decision = { verdict: 'denied', cause: 'no-rule' };
export const byRule = (rule: string): Decision => ({ verdict: 'allowed', cause: 'rule', rule, number: 1 });

/** A container of the Compose service whose name is `name` without its number. */
export function container(name: string, more: Partial<FlowEnd> = {}): FlowEnd {
  const service = name.replace(/-\d+$/, '');
  const names = { name, service, policyName: service, workload: service };
  return {
    kind: 'container',
    ...names,
    network: 'blue',
    host: 'a',
    runtime: 'compose',
    addresses: ['10.0.0.2'],
    ...more,
  };
}

export function ofClass(kind: 'host' | 'outside' | 'internet', address = '203.0.113.7'): FlowEnd {
  return { kind, name: kind, service: kind, addresses: [address] };
}

/** An address on the internet with the names that the sender has looked up, the latest first. */
export function named(...names: string[]): FlowEnd {
  return withDnsNames(ofClass('internet'), names);
}

export function deniedQuery(from: FlowEnd, name: string): Line {
  return line('out', from, deniedQueryEnd(name), DENIED, { protocol: 'udp', port: 53, answered: 0 });
}

/** One answered TCP connection to port 80. */
export function line(
  direction: Line['direction'],
  from: FlowEnd,
  to: FlowEnd,
  decision: Decision,
  more: Partial<Line> = {},
): Line {
  return {
    direction,
    from,
    to,
    protocol: 'tcp',
    port: 80,
    decision,
    count: 1,
    answered: 1,
    firstMs: NOW,
    lastMs: NOW,
    ...more,
  };
}

/** The row of `policy ls` for a container with these rules of its own. */
export function running(
  { name, service, workload = name, runtime = '', project }: FlowEnd,
  rules: { allow?: string[]; allowOut?: string[] } = {},
): ContainerPolicy {
  const lists = Object.entries(rules).map(([key, texts]) => [key, texts.map((text) => ({ text }))] as const);
  const common = { network: 'blue', host: 'a', addresses: [], names: [], state: 'audited' };
  return { ...common, name, service, workload, runtime, project, ...Object.fromEntries(lists) };
}
