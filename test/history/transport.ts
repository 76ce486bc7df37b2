/** Connects the gossip of the current process to the simulated network, in place of its sockets. */
import type { GossipTransportOptions } from '../../agent/cluster/gossip/transport.ts';
import type { Receiver } from '../sim/network.ts';
import { Timeout, current } from './process.ts';

export async function openGossipTransport({ swim, clock, onEvent }: GossipTransportOptions) {
  const owner = current;
  const { network } = owner.scheduler;
  const { addr } = swim.self;
  let [isPumping, isClosed, wakeMs] = [false, false, Infinity];
  let timer: Timeout | undefined;

  const deliver = (handle: (now: number) => void): void =>
    owner.post(() => {
      if (!isClosed) handle(clock.now());
      kick();
    });
  const receiver: Receiver = {
    onDatagram: (bytes, from) => deliver((now) => swim.handleDatagram(now, bytes, from)),
    onStreamOpen: (id, from) => deliver((now) => swim.handleStreamOpen(now, id, from)),
    onStreamConnect: (id) => deliver((now) => swim.handleStreamConnect(now, id)),
    onStreamData: (id, bytes) => deliver((now) => swim.handleStreamData(now, id, bytes)),
    onStreamEnd: (id, error) => deliver((now) => swim.handleStreamEnd(now, id, error)),
  };

  function pump(): boolean {
    if (owner.hasCrashed) return false;

    const transmit = swim.pollTransmit();
    if (transmit !== undefined) network.send(addr, transmit.to, transmit.bytes);
    const action = swim.pollStream();
    if (action?.type === 'dial') network.dial(receiver, addr, action.id, action.to, action.timeoutMs);
    else if (action?.type === 'write') network.write(receiver, action.id, action.bytes);
    else if (action?.type === 'end') network.end(receiver, action.id);
    else if (action !== undefined) network.close(receiver, action.id);
    const event = swim.pollEvent();
    if (event !== undefined) onEvent(event);
    return (transmit ?? action ?? event) !== undefined;
  }

  function kick(): void {
    if (isPumping || isClosed) return;
    isPumping = true;
    if (swim.nextDeadline() <= clock.now()) swim.handleDeadline(clock.now());
    while (pump());
    isPumping = false;
    if (swim.nextDeadline() === wakeMs) return;
    wakeMs = swim.nextDeadline();
    timer?.close();
    timer = new Timeout(kick, Math.max(0, wakeMs - clock.now()) + 1);
  }

  network.listen(addr, receiver);
  return { kick, close: async () => void (isClosed = true) };
}
