/**
 * Runs the README's commands on two hosts that have only systemd and Docker, and reports the seconds of each.
 */
import { bareHostsProblem, promptedCommands, shell, startBareHosts } from '../docker/bare-hosts.ts';
import { rootTest } from '../netns/guard.ts';
import { tokenIn } from '../netns/tokens.ts';

rootTest('from two bare hosts to a ping by name over an encrypted network', bareHostsProblem(), async (t) => {
  const hosts = await startBareHosts(t);
  let output = '';
  for (const [name, line] of promptedCommands('README.md')) {
    const command = line.includes('ovd1.') ? line.replace('ovd1.…', tokenIn(output)) : line;
    const startMs = performance.now();
    output = await shell(hosts[name], command);
    t.comment(`${((performance.now() - startMs) / 1000).toFixed(1)} s: ${name}# ${line}`);
  }
  t.match(output, /3 packets received/);
  t.match(await shell(hosts.b, 'overlayd networks inspect blue'), /^encrypted +yes/m);
  for (const host of Object.values(hosts)) t.comment(await shell(host, 'overlayd doctor'));
});
