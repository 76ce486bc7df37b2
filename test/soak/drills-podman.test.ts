/** A drill for the network that a misspelt name in a call of Podman has created without encryption. */
import { networksApi } from '../../agent/overlay/networks/commands/api.ts';
import { runDrill } from '../drills/drill.ts';
import { Terminal } from '../drills/terminal.ts';
import { testbedFor } from '../netns/cluster.ts';
import { netnsTest } from '../netns/guard.ts';
import { callPlugin } from '../netns/plugin-script.ts';
import { RECORDED } from '../netns/recorded-calls.ts';
import { apiOf, startAlone } from '../netns/tokens.ts';

netnsTest('Podman creates an unencrypted network beside an encrypted one', ['curl'], async (t) => {
  const { testbed, daemons } = testbedFor(t);
  const host = testbed.addHost();
  const daemon = await startAlone(daemons, host, ['--init', '--podman-socket', 'none']);
  const at = new Terminal(host);
  await at.type('overlayd networks create blue --encrypted');
  const input = { ...RECORDED.podman5Create.input, name: 'bleu', subnets: null };
  await runDrill(t, {
    check: 'unencrypted-network',
    what: /"bleu".*did you mean "blue"/,
    at,
    mishap: () => callPlugin({ args: ['create'], input }, { socket: daemon.socket }),
    works: async () =>
      (await apiOf(daemon).ask(networksApi.list)).every(
        ({ name, encrypted }) => encrypted || name === 'overlay',
      ),
    follow: (fix) => fix.type(/--encrypted$/),
  });
});
