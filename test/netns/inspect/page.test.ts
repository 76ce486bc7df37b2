/**
 * The page at the metrics address in a real browser: of real daemons, and with names that somebody chose to
 * do harm.
 */
import tap from 'tap';
import type { Container, Host } from '../../../agent/clients/demo/hosts.ts';
import { until } from '../../../agent/clients/demo/process.ts';
import { VERSION } from '../../../agent/platform/base/version.ts';
import { servicesApi } from '../../../agent/overlay/services/api.ts';
import { fakeFlows, flowRoutesOf, policyOf } from '../../agent/inspect/page/fake-flows.ts';
import { fakeView, routesOf } from '../../agent/platform/api/fake-view.ts';
import { AttachClient, addNamespace, ipOf, startHost } from '../support/runtimes/attached.ts';
import { allLearnt, startCluster, testbedFor } from '../support/cluster.ts';
import { untilMeshPortIsOpen } from '../support/datapath/fast-path-hosts.ts';
import { netnsTest } from '../support/guard.ts';
import { HERE, browserFor, fits, linkOf, picture, serve } from '../support/inspect/pages.ts';

tap.setTimeout(600_000);

netnsTest('three hosts, one of which goes down', ['chromium'], async (t) => {
  const { testbed, daemons } = await startCluster(t, {
    hosts: 3,
    metrics: 'of the file',
    args: ['--metrics-addr', '0.0.0.0:9472'],
  });
  const [first, second, third] = testbed.hosts as [Host, Host, Host];
  const containers = testbed.hosts.map((host) => host.addContainer());
  const [pinging, pinged, last] = containers as [Container, Container, Container];
  const ping = pinging.spawn(['ping', '-n', '-i', '0.01', '-s', '1000', pinged.ipv4]);
  // Addresses are known of containers that have used them.
  await last.exec(['ping', '-n', '-c1', pinged.ipv4]);
  await allLearnt(daemons, containers);

  const tab = await browserFor(t, (argv) => first.inside(argv)).open(await linkOf(daemons[0]!));
  await tab.look({ width: 1_240, height: 900 });
  await tab.shows('#headline', /No problems found on h1|warning/);
  await tab.shows('#totals', '3 hosts · 1 network · 3 containers');
  await tab.shows(
    '#hosts tbody',
    /h1\s+alive[^]*h2\s+alive\s+10\.77\.0\.2\s+[\d.]+ ms[^]*direct\s+\w+\s+\d\S+\s+1/,
  );
  await tab.shows('#containers tbody', last.ipv4);
  await tab.shows('#sent strong', /\d+ kb\/s/);
  await tab.shows('#sent .plot', /^\d+ Mb\/s\s+\d+ [kM]b\/s\s+0\s+\d min ago\s+now$/);

  await tab.press('/');
  await tab.type(`h3 ${last.ipv4}`);
  await tab.shows('#containers .count', '1 of 3');
  t.equal(await tab.value('location.search'), `?find=h3+${last.ipv4}`);

  const remoteLink = (await linkOf(daemons[0]!)).replace('127.0.0.1', first.ipv4);
  const outside = await browserFor(t, (argv) => second.inside(argv)).open(remoteLink);
  await outside.shows('#hosts tbody', /h3\s+alive/);
  await outside.shows('#note', /"overlayd status" on h1.*ssh -L/);
  t.notMatch(await outside.text('main'), /10\.42\.|10\.77\.0\.[23]/);

  await daemons[2]!.stop('SIGKILL');
  await tab.value('document.getElementById("find").select()');
  await tab.type('h3');
  await tab.shows('#hosts tbody', /^h3\s+dead/);
  await tab.shows('#problems', `${third.name} (${third.ipv4}) is down`);
  t.equal(await tab.value('document.getElementById("verdict").dataset.level'), 'warn');
  t.match(await tab.value('document.title'), /^\d warnings? found on h1 – overlayd$/);

  await ping.stop();
  await daemons[0]!.stop();
  await tab.shows('#headline', 'No response from overlayd');
  t.ok(
    tab.requests.every((url) => url.startsWith(HERE)),
    'nothing is fetched from elsewhere',
  );
});

netnsTest(
  'a host without containers shows those of others, with detail views',
  ['chromium', 'iptables', 'unshare'],
  async (t) => {
    const { testbed, daemons } = testbedFor(t);
    const first = testbed.addHost();
    const second = testbed.addHost();
    daemons.push(await startHost(first), await startHost(second));
    await Promise.all(daemons.map((daemon) => daemon.ready(1)));
    const other = daemons[1]!;
    await other.client('networks', 'create', 'blue', '--subnet', '10.88.0.0/16');
    await other.client('networks', 'create', 'data', '--subnet', '10.89.0.0/16', '--opt', 'mesh');
    const client = new AttachClient(other.socket);
    await client.attach(addNamespace(second, 'db'), { name: 'db', network: 'data' });
    const web = await client.attach(addNamespace(second, 'web1'), {
      name: 'web1',
      service: 'shop',
      health: 'healthy',
    });
    await client.attach(addNamespace(second, 'web2'), { name: 'web2', service: 'shop', health: 'unhealthy' });
    const { addresses = [] } = await until('the service has a virtual IP', 30_000, async () =>
      (await client.ask(servicesApi.list)).find(({ name, mode }) => name === 'shop' && mode === 'vip'),
    );
    const [vip = 'none'] = addresses;
    await until(
      'db has a mesh port',
      30_000,
      async () => (await other.client('services', 'publish', 'db', '6432:5432')).status === 0,
    );
    // The port brings the first host its host link, and Chromium aborts its requests when addresses change.
    await untilMeshPortIsOpen(first, 6432, [4]);

    const tab = await browserFor(t, (argv) => first.inside(argv)).open(await linkOf(daemons[0]!));
    await tab.look({ width: 1_240, height: 900 });
    await tab.shows('#containers tbody', /web1\s+h2\s+healthy\s+blue\s+10\.88[^]*web2\s+h2\s+unhealthy/);
    await tab.shows('#services tbody', new RegExp(`shop\\s+blue\\s+${vip}\\s+1 of 2 up, 1 unhealthy\\s+h2`));
    await tab.shows('#services tbody', /db\s+data\s+1 of 1 up\s+h2\s+mesh:6432→5432\/tcp/);
    await picture(t, tab, 'overview');

    await tab.follow('#services', 'shop');
    await tab.shows('#facts', vip);
    t.equal(await tab.value('document.activeElement.textContent'), 'Service shop');
    await picture(t, tab, 'service');
    await tab.follow('#backends', 'web1');
    await tab.shows('#endpoints tbody', new RegExp(`blue\\s+${ipOf(web)}\\s+${web.mac}`));
    await picture(t, tab, 'container');
    await tab.follow('#facts', 'h2');
    await tab.shows('#facts', new RegExp(`Version\\s+${VERSION}[^]*Fast path\\s+\\w+ \\(`));
    await tab.shows('#containers tbody', 'web2');
    await picture(t, tab, 'host');
    await tab.value('history.back()');
    await tab.shows('#subject', 'Container web1');
    t.strictSame(tab.complaints, []);
    await tab.send('Page.navigate', { url: await linkOf(daemons[0]!, '?service=db&network=data') });
    await tab.shows('#ports tbody', /all hosts \(mesh port\)\s+6432\/tcp\s+5432/);
    await picture(t, tab, 'ports');
    await tab.send('Page.navigate', { url: await linkOf(daemons[0]!, '?container=web3&host=h2') });
    await tab.shows('#absent', 'This container is not listed');

    await other.stop('SIGKILL');
    await tab.follow('#detail', '← Overview');
    await tab.shows('#gaps', /of network "blue" on h2 .*are not listed/);
    await tab.shows('#totals', 'at least');
    await picture(t, tab, 'gap');
  },
);

netnsTest(
  'the options of networks, an egress host, and the rules of a confined job',
  ['chromium', 'iptables', 'unshare'],
  async (t) => {
    const { testbed, daemons } = testbedFor(t);
    const first = testbed.addHost();
    const second = testbed.addHost();
    daemons.push(await startHost(first), await startHost(second));
    await Promise.all(daemons.map((daemon) => daemon.ready(1)));

    const other = daemons[1]!;
    const create = (line: string) => other.json('networks', 'create', ...line.split(' '));
    const registries = Array.from({ length: 8 }, (_, i) => `dns:registry-${i}.packages.example.org:443`);
    await create('jobs --opt egress-via=internet@h1 --opt policy=deny --allow-out dns:example.org:443');
    await create('vault --internal');
    await create(`nightly-builds --opt mesh --opt egress-via=internet@h1 --allow-out ${registries.join()}`);
    await new AttachClient(other.socket).attach(addNamespace(second, 'job'), {
      name: 'job',
      network: 'jobs',
      allow: 'monitor:9100',
    });

    const tab = await browserFor(t, (argv) => first.inside(argv)).open(await linkOf(daemons[0]!));
    await tab.look({ width: 1_240, height: 900 });
    for (const option of ['internal', 'policy=deny', 'egress-via=internet@h1', ...registries])
      await tab.shows('#networks tbody', option);
    await tab.shows('#hosts', /Egress host of[^]*h1.*jobs, nightly-builds\s+0/);
    await tab.shows('#containers tbody', 'job');
    await picture(t, tab, 'options');

    await tab.follow('#containers', 'job');
    await tab.shows(
      '#rules tbody',
      /jobs\s+inbound\s+monitor:9100\s+--allow \(matches no running container\)/,
    );
    await tab.shows('#rules tbody', /jobs\s+outbound\s+dns:example.org:443\s+stored entry \*/);
    await picture(t, tab, 'rules');

    await tab.send('Page.navigate', { url: await linkOf(daemons[0]!, '?host=h1') });
    await tab.shows('#facts', /Egress host of\s+jobs, nightly-builds/);
    await tab.shows('#networks tbody', 'egress-via=internet@h1');
    await picture(t, tab, 'egress-host');
    t.strictSame(tab.complaints, []);
  },
);

netnsTest('names are text, and a page for every width', ['chromium'], async (t) => {
  const names = [
    '<img src=x onerror="window.hit=1">',
    '</td><script>window.hit=1</script>',
    '\'"--><svg onload=window.hit=1>',
    'javascript:window.hit=1',
    '\u202Egnp.exe',
    '__proto__',
    'x'.repeat(5_000),
  ];
  const view = fakeView();
  const peer = view.peers()[1]!;
  const entry = view.fdb()[1]!;
  const status = view.status();
  const added = names.map((name) => ({ ...status.networks[0]!, name, options: [name], egressHosts: [name] }));
  const networks = [...status.networks, ...added];
  const [finding] = view.findings;
  Object.assign(view, {
    peers: () => names.map((name) => ({ ...peer, name, path: `relay:${name}` })),
    fdb: () => names.map((name, i) => ({ ...entry, name, owner: name, mac: `02:00:00:00:00:0${i}` })),
    status: () => ({ ...status, networks }),
    findings: names.map((name) => ({ ...finding, what: name, cure: `Run "overlayd ${name}".` })),
  });
  const policies = names.map((name) => ({
    ...policyOf('web', [name]),
    name,
    host: name,
    network: entry.network,
  }));
  const link = await serve(t, [...routesOf(view), ...flowRoutesOf(fakeFlows([], policies))]);
  const tab = await browserFor(t).open(link);
  await tab.shows('#headline', '7 errors');
  for (const list of ['hosts', 'networks', 'containers', 'problems']) {
    const text = await tab.text(`#${list}`);
    for (const name of names.slice(0, 4)) t.ok(text.includes(name), `${list}: ${name}`);
    t.notMatch(text, '\u202E');
  }
  for (const name of [...names.slice(0, 4), '__proto__']) {
    await tab.follow('#containers', name);
    await tab.shows('#subject', `Container ${name}`);
    await tab.shows('#rules td.code', name);
    await tab.follow('#facts', name);
    await tab.shows('#subject', `Host ${name}`);
    await tab.shows('#facts', `relayed via ${name}`);
    t.equal(await tab.value('document.querySelectorAll("img, main script, main svg[onload]").length'), 0);
    await tab.follow('#detail', '← Overview');
    await tab.shows('#containers .count', /^7$/);
  }
  t.ok(await tab.value('[...document.links].every((link) => link.origin === location.origin)'));
  t.equal(await tab.value('document.querySelectorAll("img, main script, main svg[onload]").length'), 0);
  t.equal(await tab.value('typeof window.hit'), 'undefined');
  t.strictSame(tab.complaints, []);
  await t.rejects(tab.value('document.body.innerHTML = "<b>markup</b>"'), /TrustedHTML/);

  for (const width of [1_240, 900, 700, 360]) {
    await tab.look({ width, height: 800 });
    t.ok(await fits(tab), `${width} px`);
  }
  const linesOfAddress = `(() => {
    const text = [...document.querySelectorAll('#services td')].find((cell) => /^10\\.\\d+\\.1[789]\\d\\./.test(cell.textContent)).firstChild;
    const range = new Range();
    range.setStart(text, 0);
    range.setEnd(text, /^[\\d.]+/.exec(text.data)[0].length);
    return range.getClientRects().length;
  })()`;
  t.equal(await tab.value(linesOfAddress), 1, 'a virtual IP is not broken on a phone');
  const { nodes } = await tab.send<{ nodes: { role?: { value: string }; name?: { value: string } }[] }>(
    'Accessibility.getFullAXTree',
  );
  const named = (role: string): string[] =>
    nodes.flatMap(({ role: its, name }) => (its?.value === role ? [name?.value ?? ''] : []));
  t.strictSame(named('table'), ['Hosts', 'Networks', 'Services', 'Containers']);
  t.strictSame(named('searchbox'), ['Search hosts, networks, services, containers and addresses']);
});

netnsTest('a page that nobody sees asks nothing', ['chromium'], async (t) => {
  const link = await serve(t, routesOf(fakeView()));
  const tab = await browserFor(t).open(link);
  await tab.shows('#headline', 'error');
  const questions = (): number => tab.requests.filter((url) => url.includes('state.json')).length;
  const before = questions();
  await tab.pass(60_000);
  t.ok(questions() >= before + 20, 'every two seconds');

  await tab.value(`Object.defineProperty(document, 'hidden', { value: true, configurable: true }),
    document.dispatchEvent(new Event('visibilitychange'))`);
  const hidden = questions();
  await tab.pass(60_000);
  t.equal(questions(), hidden);
  await tab.value("delete document.hidden, document.dispatchEvent(new Event('visibilitychange'))");
  await tab.pass(1_000);
  t.ok(questions() > hidden, 'it goes on when it is seen again');
});
