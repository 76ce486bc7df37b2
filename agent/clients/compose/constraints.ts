/** Reads the `deploy.placement.constraints` of a project's services. */
import { knownHost, placementError } from './known-hosts.ts';
import type { Project } from './project.ts';
import { servicesThat } from './service-groups.ts';
import { STACK_KEY } from './swarm/stack-file.ts';

const CONSTRAINT = /^\s*([\w.-]+)\s*(==|!=)\s*(\S+)\s*$/;

export interface Constraint {
  readonly host: string;
  readonly isExcluded: boolean;
}

/**
 * Returns the constraints of each service by its name, without those that every host meets. Throws an
 * OverlaydError that lists all constraints which overlayd cannot evaluate.
 */
export function readConstraints({ services }: Project, known: readonly string[]): Map<string, Constraint[]> {
  const constraints = new Map<string, Constraint[]>();
  const refused = new Map<string, string[]>();
  for (const [name, { deploy }] of services) {
    const own = constraints.getOrInsert(name, []);
    for (const text of deploy.placement?.constraints ?? []) {
      const [, attribute = '', operator, value = ''] = CONSTRAINT.exec(text) ?? [];
      const key = attribute.toLowerCase();
      const isExcluded = operator === '!=';
      const isAlwaysTrue = key === 'node.platform.os' && (value.toLowerCase() === 'linux') !== isExcluded;
      if (key === 'node.hostname')
        own.push({ host: knownHost(value, `service "${name}"`, known), isExcluded });
      else if (!isAlwaysTrue)
        refused
          .getOrInsert(operator === undefined ? text : `${attribute} ${operator} ${value}`, [])
          .push(name);
    }
  }
  if (refused.size > 0) throw refusal(refused, known[0]!);
  return constraints;
}

/** The hosts that the constraints require, as they are written. */
export function requiredHosts({ services }: Project): string[] {
  const texts = [...services.values()].flatMap(({ deploy }) => deploy.placement?.constraints ?? []);
  return texts.flatMap((text) => {
    const [, attribute, operator, value = ''] = CONSTRAINT.exec(text) ?? [];
    return attribute?.toLowerCase() === 'node.hostname' && operator === '==' ? value : [];
  });
}

/** The constraints may be the only sign of a stack file, so the fix declares the file as one. */
function refusal(refused: ReadonlyMap<string, readonly string[]>, host: string): Error {
  const list = Array.from(refused, ([text, names]) => {
    const services = servicesThat(
      names.map((name) => ({ name })),
      'has',
      'have',
      Infinity,
    );
    return `${services} the constraint "${text}"`;
  });
  const it = refused.size === 1 ? 'it' : 'each';
  const [example] = [...refused.values()].flat();
  const service = `{ x-hosts: ${host}, deploy: { placement: { constraints: !reset [] } } }`;
  return placementError(
    `${list.join('; ')}, but overlayd knows only node.hostname with == or !=`,
    `Replace ${it} with "node.hostname == ${host}", or with x-hosts and "${STACK_KEY}: true" at the top of the file. To leave the file as it is, give both it and a second file with -f, which has an entry like this one for each service: { ${STACK_KEY}: true, services: { ${example}: ${service} } }`,
  );
}
