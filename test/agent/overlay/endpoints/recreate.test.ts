/** The store recreates a deleted interface, unless the runtime takes the endpoint away first. */
import tap from 'tap';
import type { Endpoints } from '../../../../agent/overlay/endpoints/endpoints.ts';
import type { RemoteInterfaces } from '../../../../agent/platform/io/netlink/remote-interfaces.ts';
import { FakeLinks, memoryStore } from './fake-links.ts';

const EMPTY = { list: () => [] } as unknown as RemoteInterfaces;
const WEB = {
  id: 'e1',
  runtime: 'test',
  network: 'n1',
  link: { tap: 'ovd-test' },
  mac: '02:42:0a:2b:00:02',
  ips: [],
};

async function storeWithLostInterface(): Promise<{ links: FakeLinks; endpoints: Endpoints }> {
  const links = new FakeLinks();
  const endpoints = memoryStore(links);
  await endpoints.create(WEB);
  await endpoints.attach(WEB.id, { netns: '/run/netns/web' });
  links.taps.clear();
  return { links, endpoints };
}

void tap.test('an endpoint that its runtime detaches gets no new interface', async (t) => {
  for (const moment of ['before the repair', 'during the repair']) {
    const { links, endpoints } = await storeWithLostInterface();
    if (moment === 'before the repair') await endpoints.detach(WEB.id);
    else links.discardInterface = () => endpoints.detach(WEB.id);
    t.equal(await endpoints.recreate(WEB.id, EMPTY, () => undefined), false, moment);
    t.notOk(endpoints.isOpen(WEB.id));
  }
});

void tap.test('a failed repair leaves no interface, and can be repeated', async (t) => {
  const { endpoints } = await storeWithLostInterface();
  const refuse = (): void => {
    throw new Error('the name is taken');
  };
  await t.rejects(endpoints.recreate(WEB.id, EMPTY, refuse), /the name is taken/);
  await t.rejects(endpoints.reopen(WEB.id), { code: 'OVL_TAP_GONE' });
  t.notOk(endpoints.isOpen(WEB.id));
  t.equal(await endpoints.recreate(WEB.id, EMPTY, () => undefined), true);
  t.ok(endpoints.isOpen(WEB.id));
  t.equal(await endpoints.recreate(WEB.id, EMPTY, refuse), false, 'an intact interface stays');
});
