/**
 * An application that judges a destination by its address treats a service like a container. Gitea's guard
 * of webhooks is that application, and a bridge network is the control.
 */
import { testbedProblem } from '../../agent/clients/demo/testbed.ts';
import { missing, rootTest } from '../netns/support/guard.ts';
import {
  agreedVirtualIps,
  becomes,
  leadingSomewhere,
  pagesAt,
} from '../netns/support/overlay/virtual-ips.ts';
import { DriverHosts } from './driver-hosts.ts';
import { engineProblem } from './engine.ts';
import { Gitea } from './gitea.ts';
import { programsProblem } from './proxy-images.ts';

const SUBNETS = { shop: ['10.61.0.0/24', 'fd61::/64'], control: ['10.62.0.0/24', 'fd62::/64'] } as const;
const NETWORKS = ['shop', 'control'] as const;
/** On each network, two containers have the alias `web`, and one has the alias `db`. */
const NAMES = NETWORKS.flatMap((network) => [`web.${network}`, `db.${network}`]);
const VNI = 5000;
/** Version 0.8.0 computed these addresses from that VNI and the aliases `web` and `db`. */
const FORMER_ADDRESSES = [
  '243.139.97.77',
  'fd8e:6f76:6c64:1:1388::614d',
  '243.139.5.55',
  'fd8e:6f76:6c64:1:1388::537',
];
const PROBLEM =
  testbedProblem()?.message ?? engineProblem() ?? missing(['curl', 'git']) ?? programsProblem(['gitea']);

const subnetFlags = (subnets: readonly string[]): string[] => subnets.map((subnet) => `--subnet=${subnet}`);
const forAllNames = (outcome: string): object => Object.fromEntries(NAMES.map((name) => [name, outcome]));

rootTest('a service is as private as its containers', PROBLEM, async (t) => {
  const hosts = await DriverHosts.start(t, { hosts: 1 });
  const engine = hosts.engine(0);
  await hosts.daemon(0).json('networks', 'create', 'shop', `--vni=${VNI}`, ...subnetFlags(SUBNETS.shop));
  await hosts.inDocker('shop');
  await engine.docker('network', 'create', '--ipv6', ...subnetFlags(SUBNETS.control), 'control');
  for (const network of NETWORKS)
    for (const [index, alias] of ['web', 'web', 'db'].entries())
      await engine.run(`${network}${index}`, network, { args: [`--network-alias=${alias}`], says: alias });

  const client = await engine.run('client', 'shop');
  const { web = [] } = await agreedVirtualIps(hosts.daemons, 'shop', (all) => all['web']?.length === 2);
  await becomes(t, () => pagesAt(client, web), ['web', 'web'], 'the service responds at its virtual IPs');
  t.strictSame(
    await leadingSomewhere(client, FORMER_ADDRESSES),
    [],
    'no address outside the subnets leads to the service, or to the single container',
  );

  const guarded = await Gitea.start(engine, 'guarded', NETWORKS);
  t.strictSame(await guarded.sendWebhooks(NAMES), forAllNames('refused'), 'by default, Gitea refuses all');
  await engine.docker('rm', '-f', 'guarded');

  // Gitea takes the IPv6 range of 0.8.0 for private too, so only a list of subnets tests that family.
  const ipv6Subnets = NETWORKS.map((network) => SUBNETS[network][1]);
  const allowing = await Gitea.start(engine, 'allowing', NETWORKS, ipv6Subnets);
  t.strictSame(
    await allowing.sendWebhooks(NAMES),
    forAllNames('delivered'),
    "a list with the networks' IPv6 subnets allows all",
  );
});
