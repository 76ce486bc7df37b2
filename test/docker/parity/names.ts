/** What a container's resolver answers. The rules are those of libnetwork's resolver.go and sandbox.go. */
import { scenario } from './scenario.ts';
import type { Scenario } from './scenario.ts';

const oneNetwork = scenario(
  'one network',
  async (site) => {
    const blue = await site.network('blue', { ipv6: true });
    const aliases = ['--network-alias', 'store', '--network-alias', 'mail.example.test'];
    const [client, db] = await Promise.all([
      site.run('client', blue),
      site.run('db', blue, { far: true, args: [...aliases, '--hostname', 'db-host'] }),
    ]);
    const id = await db.engine.docker('inspect', '-f', '{{.Id}}', 'db');
    return { blue, client, db, id };
  },
  [
    {
      name: 'the name, aliases, host name and short ID resolve',
      observe: ({ client, id }, site) =>
        site.lookUpAll(client, 'db', 'store', 'mail.example.test', 'db-host', id.slice(0, 12)),
      expected: ['db', 'db', 'db', 'db', 'db'],
    },
    {
      name: 'a name resolves with the network as its domain, and for IPv6',
      observe: ({ client, blue }, site) =>
        site.lookUpAll(client, `db.${blue.name}`, `mail.example.test.${blue.name}`, 'db AAAA'),
      expected: ['db', 'db', 'db'],
    },
    {
      name: 'a container resolves itself',
      observe: ({ client }, site) => site.lookUp(client, 'client'),
      expected: 'client',
    },
    {
      name: 'unknown names, the full ID and the bare network name are forwarded',
      observe: ({ client, blue, id }, site) =>
        site.lookUpAll(client, 'nobody', 'db.other', 'www.example.test +tcp', id.slice(0, 40), blue.name),
      expected: ['forwarded', 'forwarded', 'forwarded', 'forwarded', 'forwarded'],
    },
    {
      name: 'a container has no MX record',
      observe: ({ client }, site) => site.lookUpAll(client, 'mail.example.test MX', 'other.example.test MX'),
      expected: ['empty', 'forwarded'],
    },
  ],
);

export const NAMES: readonly Scenario[] = [oneNetwork];
