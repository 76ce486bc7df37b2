/** Spare backends get new connections only if no other backend takes them. */
import t from 'tap';
import {
  OTHER_HOST,
  PORT,
  REMOTES,
  RST,
  VNI,
  answers,
  asks,
  dropMember,
  endsOf,
  putMember,
  served,
  shown,
} from '../model/balanced.ts';
import type { Version } from '../model/balanced.ts';
import { ACK, icmp, tcp, udp, vnet } from '../model/frame.ts';
import type { TcpSpec } from '../model/frame.ts';
import { vxlan } from '../model/harness.ts';
import type { Harness } from '../model/harness.ts';

type Protocol = typeof tcp | typeof udp;

const CONNECTIONS = 40;
/** Longer than the core remembers a refusal. */
const FORGET_MS = 5_000;
const PORT_UNREACHABLE = { 4: { type: 3, code: 3 }, 6: { type: 1, code: 4 } } as const;

/** A service with the backends 0, 1 and 2, and its client. */
class Scene {
  readonly h: Harness;
  readonly #version: Version;
  readonly #protocol: Protocol;
  #nextPort = 10_000;
  /** The last packet as its backend received it. */
  #last: Uint8Array = new Uint8Array();

  constructor(version: Version, protocol: Protocol, spares: readonly number[]) {
    this.#version = version;
    this.#protocol = protocol;
    this.h = served(version);
    for (const backend of spares) this.put(backend, { isSpare: true });
  }

  put(backend: number, flags: { isSpare?: boolean; isDraining?: boolean }): void {
    putMember(this.h, backend, REMOTES[this.#version][backend]!, { port: PORT, ...flags });
  }

  /** Returns the backend that gets the client's packet, or -1. */
  send(fields: Partial<TcpSpec> = {}): number {
    this.h.tap(0, vnet(), this.#protocol(asks(this.#version, fields)).frame);
    const received = this.h.datagrams()[0]?.bytes.subarray(8);
    this.h.reset();
    if (received === undefined) return -1;
    this.#last = received;
    return REMOTES[this.#version].map(shown).indexOf(endsOf(received).destination);
  }

  /** The backends that get new connections. */
  chosen(): number[] {
    const all = Array.from({ length: CONNECTIONS }, () => this.send({ sourcePort: this.#nextPort++ }));
    return [...new Set(all)].sort((a, b) => a - b);
  }

  accept(): void {
    this.#receive(this.#protocol(answers(this.#version, this.#last)).frame);
  }

  /** The backend refuses the last packet. A TCP client resets the wrong ACK that it gets instead. */
  refuse(): void {
    const reply = answers(this.#version, this.#last, { flags: RST | ACK });
    if (this.#protocol === udp) {
      this.#receive(icmp({ ...reply, ...PORT_UNREACHABLE[this.#version], payload: this.#last.subarray(14) }));
      return;
    }
    this.#receive(tcp(reply).frame);
    this.send({ sourcePort: endsOf(this.#last).sourcePort, flags: RST });
  }

  #receive(frame: Uint8Array): void {
    this.h.tunnel(OTHER_HOST, vxlan(VNI, frame));
    this.h.reset();
  }
}

for (const version of [4, 6] as const) {
  for (const [name, protocol] of Object.entries({ TCP: tcp, UDP: udp })) {
    const title = `${name} over IPv${version}`;

    void t.test(`${title}: backends of one rank share the connections`, async (sub) => {
      sub.same(new Scene(version, protocol, [0]).chosen(), [1, 2]);
      sub.same(new Scene(version, protocol, [0, 1, 2]).chosen(), [0, 1, 2], 'all are spares');
    });

    void t.test(`${title}: spares take over from a backend that drains or is removed`, async (sub) => {
      const scene = new Scene(version, protocol, [1, 2]);
      sub.same(scene.chosen(), [0]);
      scene.send();
      scene.accept();

      scene.put(0, { isDraining: true });
      sub.same(scene.chosen(), [1, 2]);
      sub.equal(scene.send({ flags: ACK }), 0, 'the draining backend keeps its connection');
      const spare = scene.send({ sourcePort: 5001 });
      scene.accept();

      scene.put(0, {});
      sub.same(scene.chosen(), [0], 'the backend has recovered');
      sub.equal(scene.send({ sourcePort: 5001, flags: ACK }), spare, 'the spare keeps its connection');

      dropMember(scene.h, 0);
      scene.put(1, { isSpare: true, isDraining: true });
      sub.same(scene.chosen(), [2], 'a draining spare gets no connections');
    });

    void t.test(`${title}: spares take over for some seconds after a refusal`, async (sub) => {
      const scene = new Scene(version, protocol, [1, 2]);
      sub.equal(scene.send(), 0);
      scene.refuse();
      sub.ok(scene.send() > 0, 'the refused connection moves to a spare');
      sub.same(scene.chosen(), [1, 2]);
      scene.h.pass(FORGET_MS);
      sub.same(scene.chosen(), [0]);
    });

    void t.test(`${title}: a refused connection tries the other preferred backend first`, async (sub) => {
      const scene = new Scene(version, protocol, [2]);
      const first = scene.send();
      scene.refuse();
      sub.equal(scene.send(), 1 - first);
      scene.refuse();
      sub.same(scene.chosen(), [2], 'both have refused');
    });
  }
}
