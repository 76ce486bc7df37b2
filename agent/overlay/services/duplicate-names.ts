/**
 * Reports the copies of a container (copies.ts) to the doctor and the log. Records do not name the runtime of
 * a container, so the fixes name both Docker and Podman. No fix says which copy to remove, because only the
 * operator knows which one has the data.
 */
import { identify } from '../../../proto/services/containers.ts';
import type { NameConflict } from '../../../proto/services/copies.ts';
import { SHORT_ID } from '../../../proto/services/services.ts';
import { everySeconds } from '../../platform/base/beat.ts';
import { FindingLog, limited } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { listed } from '../../platform/base/findings/limits.ts';
import type { Log } from '../../platform/base/log.ts';
import { quoted } from '../../platform/base/shell.ts';
import type { Feature } from '../../platform/feature/feature.ts';
import type { ChosenView } from './chosen-view.ts';
import type { AttachedNetwork } from './known-services.ts';

export interface DuplicateNamesOptions {
  readonly view: Pick<ChosenView, 'conflicts'>;
  /** The networks that this host is attached to. */
  readonly networks: () => readonly Pick<AttachedNetwork, 'name' | 'vni'>[];
  readonly log: Log;
}

/** The records of a container that moves overlap for a moment, so only a conflict that lasts is logged. */
const LOG_SECONDS = 3;
const REPLICAS =
  'If they are replicas, stop them all, and recreate each with the label overlayd.service=NAME, with Podman the network option service=NAME, or with CNI the argument SERVICE=NAME.';

export function reportDuplicateNames({ view, networks, log }: DuplicateNamesOptions): Feature {
  const findings = (): Finding[] =>
    limited(networks().flatMap(({ name, vni }) => view.conflicts(vni).map((each) => findingOf(name, each))));

  const logged = new FindingLog(log);
  let seen = new Set<string>();
  const close = everySeconds(LOG_SECONDS, () => {
    const current = findings();
    logged.replace(current.filter(({ what }) => seen.has(what)));
    seen = new Set(current.map(({ what }) => what));
  });
  return { findings, close };
}

function findingOf(network: string, { kept, isKeptRunning, rivals }: NameConflict): Finding {
  const finding = { check: 'duplicate-name', severity: 'error' } as const;
  const target = quoted(kept.name);
  const own = `"${kept.name}" on ${kept.host}`;
  const others = rivals.map((rival) => `"${identify(rival).name}" on ${rival.owner}`);
  const removal = `with "docker rm -f ${target}" or "podman rm -f ${target}"`;

  if (!isKeptRunning) {
    return {
      ...finding,
      what: `this host's clients on network "${network}" wait for ${own}, which is not running, and do not reach another container of that name: ${listed(others.sort())}`,
      cure: `To give its name to the other container, save its data, and remove it on ${kept.host} ${removal}. To keep it, remove the other container in the same way, and start it again. If ${kept.host} is down, the other container gets the name after a minute.`,
    };
  }

  // A renamed container keeps its aliases, and Compose always gives it one.
  const hasAlias = kept.names.some((name) => name !== kept.name.toLowerCase() && !SHORT_ID.test(name));
  const separate =
    hasAlias || kept.project !== undefined
      ? 'create a network with "overlayd networks create NETWORK", and move one of them there with its clients'
      : `rename one with "docker rename ${target} NAME" or "podman rename ${target} NAME", or recreate it if the name is also its host name or alias`;
  return {
    ...finding,
    what: `containers on network "${network}" have the same name, and this host's clients reach only the one on ${kept.host}: ${listed([own, ...others].sort())}`,
    cure: `If one was started by mistake, save any data that it has received, and remove it on its host ${removal}. If both are needed, ${separate}. ${REPLICAS}`,
  };
}
