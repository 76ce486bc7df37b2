/** Finds the members that a cluster needs in order to admit hosts and change roles. */
import type { AdmittedHost } from '../../../proto/enrolment/interface.ts';

type Members = ReadonlyMap<string, AdmittedHost>;

export function permanentAdministrators(members: Members): AdmittedHost[] {
  return [...members.values()].filter(({ grant, isEphemeral }) => grant === undefined && !isEphemeral);
}

/** The only permanent administrator. Undefined if there are several, or if the cluster has no worker. */
export function soleAdministrator(members: Members): AdmittedHost | undefined {
  const administrators = permanentAdministrators(members);
  const hasWorker = [...members.values()].some(({ grant }) => grant !== undefined);
  return hasWorker && administrators.length === 1 ? administrators[0] : undefined;
}
