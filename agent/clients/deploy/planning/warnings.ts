/** Warns of what a deployment leaves undone. */
import { listedHosts } from '../../../platform/base/findings/limits.ts';
import { ENDPOINT_LABEL, SERVICE_LABEL } from '../../../overlay/endpoints/service-role.ts';
import { runningBackends } from '../../compose/cluster-warnings.ts';
import type { Deployment } from '../../compose/cluster.ts';
import { quotedNames, servicesThat } from '../../compose/service-groups.ts';
import { isFirstDeployment } from './networks.ts';
import type { ServicePlan, Step } from './steps.ts';
import { containersOf, isRunning } from './survey.ts';
import type { Survey, SurveyedHost } from './survey.ts';

export function orphanWarning(orphans: readonly Step[]): string[] {
  if (orphans.length === 0) return [];
  const names = Array.from(new Set(orphans.map(({ service }) => service!)), (name) => ({ name }));
  const hosts = listedHosts(new Set(orphans.map(({ host }) => host!)));
  return [
    `the files no longer have ${quotedNames(names)}, whose containers stay on ${hosts}. To remove them, repeat this command with --remove-orphans. Their volumes stay.`,
  ];
}

/** A host that is down matters if it has run a service, or if a service may be moving away from it. */
export function silentHostWarning(
  plans: readonly ServicePlan[],
  deployment: Deployment,
  { unreached }: Survey,
): string[] {
  const mayMove =
    !isFirstDeployment(deployment) &&
    plans.some(({ steps }) => steps.some(({ action }) => action === 'create'));
  const hosts = new Set([
    ...deployment.cluster.hosts.filter(({ isDown }) => isDown && mayMove).map(({ name }) => name),
    ...plans.flatMap(({ service }) => runningBackends(service, deployment)).map(({ host }) => host),
  ]).intersection(unreached);
  if (hosts.size === 0) return [];
  return [
    `cannot look for old containers on ${listedHosts(hosts)}. They may start again with their host, so repeat this command once it answers.`,
  ];
}

/** A client that has resolved a container's own address cannot follow its replacement. */
export function addressWarning(plans: readonly ServicePlan[], hosts: readonly SurveyedHost[]): string[] {
  const gaining = plans.filter(({ service, kind, steps }) => {
    const old = hosts.flatMap((host) => containersOf(service.name, host)).filter(isRunning);
    const isPlain =
      old.length === 1 && !(SERVICE_LABEL in old[0]!.labels || ENDPOINT_LABEL in old[0]!.labels);
    return (
      kind === 'replaceable' && isPlain && steps.some(({ action }) => ['replace', 'remove'].includes(action))
    );
  });
  if (gaining.length === 0) return [];
  const subject = servicesThat(
    gaining.map(({ service }) => service),
    'gets',
    'get',
  );
  return [
    `${subject} a virtual IP for the first time. Afterwards, restart each client that resolves a name only once, such as nginx.`,
  ];
}
