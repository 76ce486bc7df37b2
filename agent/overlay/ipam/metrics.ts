/** Metrics of the addresses that this host may allocate. */
import { by, gauge } from '../../platform/metrics/metric.ts';
import type { Metric } from '../../platform/metrics/metric.ts';
import type { AddressPools } from './address-pools.ts';
import type { Capacity } from './capacity.ts';

export function ipamMetrics(addresses: Pick<AddressPools, 'totals' | 'capacities'>): Metric[] {
  const capacity = (name: string, help: string, part: keyof Capacity): Metric =>
    gauge(name, help, ['network', 'family'], () =>
      addresses.capacities().map((row) => [{ network: row.name, family: String(row.family) }, row[part]]),
    );
  const totals = (part: 'owned' | 'free') => () =>
    by(
      'network',
      addresses.totals().map((row) => [row.name, row[part]] as const),
    );
  return [
    capacity(
      'addresses_unavailable_ratio',
      'Share of the subnet that is in use, or that no live host owns',
      'unavailable',
    ),
    capacity('addresses_unowned', 'Addresses that no known range contains', 'unowned'),
    capacity(
      'addresses_record_ratio',
      'Share of the size limit that the list of this host’s ranges takes',
      'record',
    ),
    gauge('addresses_owned', 'Addresses that this host may allocate', ['network'], totals('owned')),
    gauge(
      'addresses_free',
      'Addresses that this host may allocate and that are not in use',
      ['network'],
      totals('free'),
    ),
  ];
}
