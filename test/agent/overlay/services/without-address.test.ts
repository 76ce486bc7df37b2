/** The doctor names the services that have no virtual IP, with the cause and its fix. */
import t from 'tap';
import { withoutAddress } from '../../../../agent/overlay/services/findings.ts';
import { parseBlock } from '../../../../proto/ipam/block.ts';
import type { AddressSpace } from '../../../../proto/services/address.ts';
import type { Service } from '../../../../proto/services/services.ts';
import { expectMatch } from '../../../match.ts';

const FOUR: AddressSpace = { family: 4, block: parseBlock('10.0.0.128/26')!.block, reserved: [] };
const SIX: AddressSpace = { family: 6, block: parseBlock('fd00::80/122')!.block, reserved: [] };

function service(name: string, more: Partial<Service> = {}, ips = ['10.0.0.2']): Service {
  const backend = { container: name, host: 'a', state: 'running', addresses: ips } as const;
  return { name, mode: 'vip', addresses: [], backends: [backend], ...more };
}

void t.test('services with a virtual IP or with DNS round robin are no finding', async (test) => {
  const services = [service('web', { addresses: ['10.0.0.130'] }), service('db', { mode: 'dnsrr' })];
  test.strictSame(withoutAddress('red', services, [FOUR]), []);
});

void t.test('a full block is one warning for all its services', async (test) => {
  expectMatch(test, withoutAddress('red', [service('web'), service('api')], [FOUR, SIX]), [
    {
      severity: 'warn',
      what: /network "red" .* because no address is free in 10\.0\.0\.128\/26: "api".*"web"$/,
      cure: /overlayd\.endpoint=dnsrr.*"overlayd networks rm red".* a larger subnet/,
    },
  ]);
});

void t.test('a small subnet is the cause only if the services need it', async (test) => {
  const spaces = [FOUR, { ...SIX, block: undefined }];
  expectMatch(test, withoutAddress('red', [service('web', {}, ['10.0.0.2', 'fd00::2'])], spaces), [
    { severity: 'warn', what: /because its subnet has fewer than 32 addresses/, cure: /a larger subnet/ },
  ]);
  expectMatch(test, withoutAddress('red', [service('web')], spaces), [{ what: /no address is free/ }]);
});

void t.test('the fix names the hosts of 0.8.0 that own the block', async (test) => {
  expectMatch(test, withoutAddress('red', [service('web')], [{ ...FOUR, olderHosts: ['b', 'c'] }]), [
    { severity: 'info', what: /because hosts of 0\.8\.0/, cure: /^Upgrade b\b.*\bc\.$/ },
  ]);
});

void t.test('a network without a subnet gets only a note', async (test) => {
  expectMatch(test, withoutAddress('red', [service('web')], []), [
    { severity: 'info', what: /in no subnet/, cure: /with a subnet/ },
  ]);
});
