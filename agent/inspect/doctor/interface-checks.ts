/**
 * Reports the filters of other programs on overlayd's interfaces, and the changes that overlayd cannot undo.
 */
import { findingOf, limited } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import type { InterfaceWatch, Trouble } from '../../datapath/repair/interface-watch.ts';
import { nameOf } from '../../overlay/endpoints/endpoint.ts';
import type { Links } from '../../overlay/endpoints/links.ts';

const EXCLUDE =
  'Exclude the interfaces ovh*, ovl* and overlayd* in that program, or give its filter a priority above 4790.';

export function interfaceFindings(
  interfaces: Pick<InterfaceWatch, 'troubles'>,
  links: Pick<Links, 'onPort'>,
): Finding[] {
  const troubles = interfaces.troubles();
  const labelOf = ({ name, port }: Trouble): string => {
    const endpoint = port === undefined ? undefined : links.onPort(port)?.endpoint;
    return endpoint === undefined ? name : `${name} (container "${nameOf(endpoint)}")`;
  };
  const unrepaired = troubles.flatMap((trouble): Finding[] => {
    if (trouble.failure === undefined) return [];
    const finding = findingOf('interface-repair', trouble.failure);
    const effect = trouble.isCutOff
      ? 'may pass no traffic, because it cannot be repaired'
      : 'cannot be repaired';
    return [
      {
        cure: `Undo the other program's change, which "ip link show ${trouble.name}" and "tc filter show dev ${trouble.name} ingress" show.`,
        ...finding,
        severity: trouble.isCutOff ? 'error' : 'warn',
        what: `${labelOf(trouble)} ${effect}: ${finding.what}`,
      },
    ];
  });
  return [...limited(unrepaired), ...limited(foreignFindings(troubles, labelOf))];
}

/** A program usually attaches to all interfaces, so each filter gets one finding. */
function foreignFindings(troubles: readonly Trouble[], labelOf: (trouble: Trouble) => string): Finding[] {
  const byFilter = new Map<string, Trouble[]>();
  for (const trouble of troubles) {
    for (const label of new Set(trouble.foreign.map((filter) => filter.label)))
      byFilter.getOrInsertComputed(label, () => []).push(trouble);
  }
  return Array.from(byFilter, ([filter, affected]) => {
    const exposed = affected.find(({ lacksFallback }) => lacksFallback);
    const others = affected.length > 1 ? ` and ${affected.length - 1} more` : '';
    const subject = `${filter} of another program runs before overlayd's filters on ${labelOf(exposed ?? affected[0]!)}${others}`;
    if (exposed === undefined) {
      const what = `${subject}: the frames that it accepts miss the fast path, and those that it drops are lost`;
      return { check: 'foreign-filter', severity: 'info', what, cure: EXCLUDE };
    }
    const fix = `${EXCLUDE} Or use Linux 5.12 or newer with the module nft_fwd_netdev.`;
    return {
      check: 'foreign-filter',
      severity: 'warn',
      what: `${subject}: even the frames that it accepts are lost`,
      cure: fix,
    };
  });
}
