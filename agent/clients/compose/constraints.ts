/** Reads the `deploy.placement.constraints` of a project's services. */
import { knownHost, placementError } from './known-hosts.ts';
import type { Project } from './project.ts';

const HOSTNAME_CONSTRAINT = /^\s*node\.hostname\s*(==|!=)\s*(\S+)\s*$/i;

export interface Constraint {
  readonly host: string;
  readonly isExcluded: boolean;
}

/** Returns the constraints of each service, by its name. Throws OverlaydError. */
export function readConstraints({ services }: Project, known: readonly string[]): Map<string, Constraint[]> {
  const entries = Array.from(services, ([name, { deploy }]) => {
    const texts = deploy.placement?.constraints ?? [];
    return [name, texts.map((text) => parseConstraint(text, `service "${name}"`, known))] as const;
  });
  return new Map(entries);
}

function parseConstraint(text: string, subject: string, known: readonly string[]): Constraint {
  const [, operator, name] = HOSTNAME_CONSTRAINT.exec(text) ?? [];
  if (name !== undefined) return { host: knownHost(name, subject, known), isExcluded: operator === '!=' };
  throw placementError(
    `${subject} has the constraint "${text}", but overlayd knows only node.hostname with == or !=`,
    `Replace it with "node.hostname == ${known[0]}", or remove it and list the hosts in x-hosts.`,
  );
}
