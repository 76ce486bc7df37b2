/** A connection to a virtual IP whose ports collide with a direct connection at each of its backends. */
import t from 'tap';
import { OTHER_HOST, RST, SYN, VNI, answers, asks, endsOf, sent, served } from '../model/balanced.ts';
import { ACK, tcp, vnet } from '../model/frame.ts';
import { vxlan } from '../model/harness.ts';
import { FAMILIES } from '../model/router.ts';

const CLIENT_PORT = 5000;

for (const { version } of FAMILIES)
  for (const sendsReset of [true, false])
    for (const pauseMs of [0, 1_000, 4_000])
      void t.test(
        `IPv${version}: the SYN is repeated after ${pauseMs} ms, ${sendsReset ? 'after' : 'without'} a reset`,
        async (test) => {
          const h = served(version);
          const request = (flags = SYN): Uint8Array => {
            h.tap(0, vnet(), tcp(asks(version, { sourcePort: CLIENT_PORT, flags })).frame);
            return sent(test, h);
          };

          const first = request();
          h.tunnel(OTHER_HOST, vxlan(VNI, tcp(answers(version, first, { flags: ACK })).frame));
          h.reset();
          if (sendsReset) request(RST);

          h.pass(pauseMs);
          const second = endsOf(request());
          test.equal(second.destination, endsOf(first).destination, 'the backend has responded, so it stays');
          test.not(second.sourcePort, CLIENT_PORT, 'the SYN has another port');

          h.pass(1_000);
          test.not(endsOf(request()).destination, second.destination, 'a backend that falls silent is left');
        },
      );
