/** Metrics of the addresses that this host may allocate. */
import { by, gauge } from '../../platform/metrics/metric.ts';
import type { Metric } from '../../platform/metrics/metric.ts';
import type { AddressPools } from './address-pools.ts';

export function ipamMetrics(addresses: Pick<AddressPools, 'totals'>): Metric[] {
  const totals = (part: 'owned' | 'free') => () =>
    by(
      'network',
      addresses.totals().map((row) => [row.name, row[part]] as const),
    );
  return [
    gauge('addresses_owned', 'Addresses that this host may allocate', ['network'], totals('owned')),
    gauge(
      'addresses_free',
      'Addresses that this host may allocate and that are not in use',
      ['network'],
      totals('free'),
    ),
  ];
}
