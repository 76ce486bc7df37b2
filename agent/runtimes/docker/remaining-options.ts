/** Finds the options that open a network, and remain after Docker has recreated it without them. */
import { DOCKER_LABEL } from '../../../proto/networks/docker-successors.ts';
import { timeOf } from '../../../proto/networks/change-times.ts';
import { hlcMs } from '../../../proto/state/records/hlc.ts';
import type { NetworkOrigin } from '../../../proto/state/values/network.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { quoted } from '../../platform/base/shell.ts';
import {
  NETWORK_OPTIONS,
  UPDATABLE_KEYS,
  defaultText,
  optionOf,
  optionText,
} from '../../overlay/networks/options.ts';
import type { NetworkRecord } from './driver/driver-store.ts';

/** Only the host that has created the network reports them, because any other host may only name it. */
export function remainingOptions(
  records: readonly NetworkRecord[],
  ownOrigin?: (id: string) => NetworkOrigin | undefined,
): Finding[] {
  const ids = new Set(records.flatMap(({ overlay }) => overlay?.id ?? []));

  return [...ids].flatMap((id) => {
    const origin = ownOrigin?.(id);
    if (origin?.labels[DOCKER_LABEL] !== 'true') return [];

    const own = records.filter(({ overlay }) => overlay?.id === id);
    if (own.some(({ sinceMs, awaitsLabels }) => sinceMs <= hlcMs(origin.hlc) || awaitsLabels)) return [];

    const { name } = own[0]!.overlay!;
    return UPDATABLE_KEYS.flatMap((key): Finding | [] => {
      const value = optionOf(origin, key);
      const opens = NETWORK_OPTIONS[key].values.some((choice) => choice.value === value && choice.opens);
      if (!opens) return [];

      const isRequested = own.some(
        ({ options, hasRoutedLabel }) => options[key] === value || (key === 'routed' && hasRoutedLabel),
      );
      const isUpdated = timeOf(origin.labels, key) >= 0;
      if (isRequested || isUpdated) return [];

      const option = optionText(key, value);
      const undo = optionText(key, defaultText(key));
      const update = (text: string): string => `"overlayd networks update ${quoted(name)} --opt ${text}"`;
      return {
        check: 'docker-option',
        severity: 'warn',
        what: `network "${name}" still has the option ${option}, although Docker on this host has recreated it without that option`,
        cure: `To remove the option on all hosts, run ${update(undo)}. To keep it, run ${update(option)}.`,
      };
    });
  });
}
