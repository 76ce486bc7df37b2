/** Opens the data path as a feature of the daemon, with its metrics and doctor checks. */
import { release } from 'node:os';
import type { Finding } from '../../platform/base/finding.ts';
import type { Log } from '../../platform/base/log.ts';
import type { RunConfig } from '../../platform/config/run-config.ts';
import type { CloseOptions, Feature } from '../../platform/feature/feature.ts';
import { checkLimits, checkLoop, checkOffloads, checkRights, checkTun, checkUring } from './checks.ts';
import type { Dataplane, DataplaneOptions } from './dataplane.ts';
import { coreLimits } from './limits.ts';
import { dataplaneMetrics } from './metrics.ts';
import { openDataplane } from './supervisor.ts';

export interface DataplaneFeature extends Feature {
  readonly dataplane: Dataplane;
}

/** Calls `onFailure` if the data path stops later because of an error. Throws OverlaydError if it cannot start. */
export async function openDataplaneFeature(
  { dataPort, gossipPort }: RunConfig,
  options: DataplaneOptions,
  onFailure: (error: Error) => void,
  log: Log,
): Promise<DataplaneFeature> {
  const dataplane = await openDataplane(options, log);
  dataplane.events.watch((event) => {
    if (event.type === 'failed') onFailure(event.error);
  });
  return {
    dataplane,
    metrics: dataplaneMetrics(dataplane),
    limitCounters: coreLimits(dataplane),
    findings: (): Finding[] => [
      ...checkRights([dataPort, gossipPort]),
      ...checkTun(),
      ...checkLimits(),
      ...checkOffloads(dataplane.ioDescription, release()),
      ...checkUring(dataplane.ioDescription),
      ...checkLoop(dataplane),
    ],
    close: (closing?: CloseOptions): Promise<void> => {
      // After a failed start, new TAPs are removed and existing ones kept, because containers may use them.
      const isAllNew = [...dataplane.taps.values()].every((tap) => !tap.existed);
      return dataplane.stop(closing?.removeTaps ?? isAllNew);
    },
  };
}
