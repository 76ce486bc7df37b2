import t from 'tap';
import { announcement } from '../../../../../agent/datapath/dataplane/supervisor/announcement.ts';
import { Announcements } from '../../../../../agent/datapath/dataplane/supervisor/announcements.ts';
import type { Ports } from '../../../../../agent/datapath/dataplane/supervisor/ports.ts';
import { concat } from '../../../../model/bytes.ts';
import { arp, ndp, vnet } from '../../../../model/frame.ts';

const MAC = 0x02_42_0a_2a_00_05;
const OWNER = '02:42:0a:2a:00:05';
const FROM = '02:00:00:00:00:00';

void t.test('an address is announced by gratuitous ARP and by unsolicited advertisement', async (test) => {
  const sender = { from: FROM, senderMac: OWNER, senderIp: '10.42.0.5' };
  test.same(announcement('10.42.0.5', MAC), concat(vnet(), arp({ ...sender, targetIp: '10.42.0.5' })));
  const all = { to: '33:33:00:00:00:01', destination: 'ff02::1' } as const;
  const target = { type: 136, source: 'fd42::5', target: 'fd42::5', option: OWNER } as const;
  const expected = ndp({ ...all, ...target, from: FROM, flags: 0x2000_0000 });
  test.same(announcement('fd42::5', MAC), concat(vnet(), expected));
});

void t.test('to every port of the network but the owner, at a pace, while it is open', async (test) => {
  const open = new Map<number, unknown>();
  for (let port = 0; port < 500; port++) {
    const binding = port === 3 ? { mac: MAC } : undefined;
    open.set(port, { spec: { port, network: port === 4 ? 9 : 0 }, tap: { fd: 1_000 + port }, binding });
  }
  const written: number[] = [];
  let wrote: () => void = () => undefined;
  const last = new Promise<void>((resolve) => (wrote = resolve));
  const ports = { all: () => open.values(), get: (port: number) => open.get(port) } as unknown as Ports;
  const announcements = new Announcements(ports, (fd, _frame, length) => {
    written.push(fd);
    if (fd === 1_499) wrote();
    return length;
  });
  announcements.add(0, '10.42.0.5', MAC);
  test.equal(written.length, 200);
  open.delete(450);
  await last;
  test.equal(written.length, 497);
  for (const fd of [1_003, 1_004, 1_450]) test.notOk(written.includes(fd));
  announcements.add(0, '10.42.0.5', MAC);
  announcements.close();
  test.equal(written.length, 697);
});
