/** The port mappings that `services publish` refuses before it contacts the daemon, and its warnings. */
import t from 'tap';
import { checkWarnings, hostFields } from '../../../../agent/overlay/ports/host-check.ts';
import { runCli } from '../../../../agent/program.ts';

void t.test('an invalid mapping is a usage error', async (sub) => {
  const socket = `${sub.testdir()}/none.sock`;
  const refusals = {
    'publish web 80': /write it as 8080:80/,
    'publish web 90-80:90-80': /write it as/,
    'publish web 65535-65536:1-2': /write it as/,
    'publish web 80/udp:80': /write it as/,
    'publish web 80:80/sctp': /write it as/,
    'publish web 127.0.0.1:80:80': /write it as/,
    'publish web 80-89:80': /both sides must have the same number of ports/,
    'publish web 1-200:1-200 1-57:1-57/udp': /at most 256 ports, not 257/,
    'unpublish web 1-65535': /at most 256 ports, not 65535/,
    'claim 0': /write it as 8080, /,
    'claim 1-257': /at most 256 ports/,
  };
  for (const [words, expected] of Object.entries(refusals)) {
    let text = '';
    const print = (more: string): void => void (text += more);
    const context = { out: print, err: print, environment: {}, colour: false, exitCode: 0 };
    sub.equal(await runCli(['services', ...words.split(' '), '--socket', socket], context), 2, words);
    sub.match(text, expected);
  }
});

void t.test('hosts with the same reason share a warning, and each port lists its own hosts', async (sub) => {
  const closed = ['a', 'b'].map((host) => ({ host, ports: '80-81/tcp', reason: 'excluded' }));
  const unknown = [{ host: 'c', reason: 'no-answer' }];
  sub.same(checkWarnings({ closed, unknown }), [
    'mesh port 80-81/tcp is not open on a, b: the option ingress-ports leaves the port out',
    'it is unknown whether the mesh ports are open on c: the request was not answered',
  ]);
  sub.same(hostFields({ closed, unknown: [] }, { protocol: 'tcp', hostPort: 81 }), { closedOn: closed });
  sub.same(hostFields({ closed, unknown }, { protocol: 'tcp', hostPort: 82 }), { unknownOn: unknown });
  sub.same(hostFields({ closed, unknown: [] }, { protocol: 'udp', hostPort: 80 }), {});
});
