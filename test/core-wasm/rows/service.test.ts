/** Rows of services and their members: replaced, removed together, refused where they do not belong. */
import t from 'tap';
import { ip } from '../../model/bytes.ts';
import { Harness } from '../../model/harness.ts';

const NET = 1;
const MEMBERS = 256;

function core(build: 'release' | 'debug'): Harness {
  const h = new Harness(build);
  h.network(NET, 100);
  return h;
}

const putService = (h: Harness, service: number, network = NET, key = 0): boolean =>
  h.command('SERVICE_PUT', { a: service, b: network, c: key, ip: ip('240.7.0.9') });
const putMember = (h: Harness, service: number, member: number, network = NET, port = 0): boolean =>
  h.command('BACKEND_PUT', { a: service, b: member, c: network, d: port, ip: ip('10.42.0.5') });

for (const build of ['release', 'debug'] as const) {
  void t.test(`${build}: what is out of range or has no owner is refused`, async (sub) => {
    const h = core(build);
    sub.notOk(putService(h, h.constant('SERVICE_MAX')));
    sub.notOk(putService(h, 0, 9), 'no such network');
    sub.notOk(putService(h, 0, NET, 0x100_0000), 'no such protocol');
    sub.notOk(putMember(h, 0, 0), 'no such service');
    sub.ok(putService(h, 0, h.constant('HOST_NETWORK')), 'this host stands for no network');
    sub.notOk(putMember(h, 0, MEMBERS));
    sub.notOk(putMember(h, 0, 0, 9));
    sub.notOk(putMember(h, 0, 0, NET, 0x1_0000));
    sub.notOk(h.command('BACKEND_DEL', { a: h.constant('SERVICE_MAX') }));
    sub.notOk(h.command('SERVICE_DEL', { a: h.constant('SERVICE_MAX') }));
    for (let i = 0; i < 2; i++) {
      sub.ok(h.command('BACKEND_DEL', { a: 0, b: 0 }));
      sub.ok(h.command('SERVICE_DEL', { a: 0 }));
    }
  });

  void t.test(`${build}: 65,536 members fit, and room comes back`, async (sub) => {
    const h = core(build);
    const full = 65_536 / MEMBERS;
    for (let service = 0; service < full; service++) {
      putService(h, service);
      for (let member = 0; member < MEMBERS; member++) putMember(h, service, member);
    }
    sub.equal(h.counter('commands-failed'), 0);
    putService(h, full);
    sub.notOk(putMember(h, full, 0));
    sub.ok(putMember(h, 3, 7, NET, 80), 'a row that is there can change');
    h.command('BACKEND_DEL', { a: 3, b: 7 });
    sub.ok(putMember(h, full, 0));
    sub.notOk(putMember(h, full, 1));
    h.command('SERVICE_DEL', { a: 5 });
    for (let member = 1; member < MEMBERS; member++) sub.ok(putMember(h, full, member) || sub.fail());
    h.command('NETWORK_DEL', { a: NET });
    h.network(NET, 100);
    sub.notOk(putMember(h, full, 0), 'a network takes its services along');
  });
}
