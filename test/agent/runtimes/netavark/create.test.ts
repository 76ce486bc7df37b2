/** Podman's copy of a network, after the cluster has replaced that network. */
import t from 'tap';
import { checkProtection } from '../../../../agent/runtimes/netavark/create.ts';
import { directoryOf, localHost } from '../../overlay/networks/local-host.ts';

void t.test('a namesake without host-gateway=false is refused', async (test) => {
  const { definitions } = await localHost(test, directoryOf(test));
  const stored = { name: 'blue', options: { 'host-gateway': 'false', guard: 'strict' } };
  const check = (): void => checkProtection(stored, 'blue', definitions);
  definitions.creation.create({ name: 'blue', labels: { 'overlayd.host-gateway': 'false' } });
  test.doesNotThrow(check, 'an update may have changed the guard');
  definitions.removal.remove('blue', false);
  definitions.creation.create({ name: 'blue' });
  test.doesNotThrow(check, 'a recreated network inherits the option');
  definitions.updates.apply('blue', { hostGateway: true });
  test.throws(check, { message: /"blue" is protected by host-gateway=false, but/ });
});
