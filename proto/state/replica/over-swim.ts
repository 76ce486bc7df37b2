/** Connects membership and replicated state, so that neither depends on the other. */
import type { SwimEvent, SwimNode } from '../../swim/interface.ts';
import { decodeMeta } from '../../swim/meta.ts';
import type { StateNode, StateTransmit } from '../interface.ts';
import { STATE_MAGIC, isNotice } from '../wire/messages.ts';

/** Passes membership events to the state layer, as far as they concern it. */
export function feedState(now: number, state: StateNode, event: SwimEvent): void {
  switch (event.type) {
    case 'join':
    case 'alive':
    case 'update':
      state.handleMemberAlive(now, event.member.name, decodeMeta(event.member.meta)?.epoch);
      break;
    case 'dead':
      state.handleMemberDead(now, event.member.name);
      break;
    case 'left':
      state.handleMemberLeft(now, event.member.name);
      break;
    case 'ack-payload':
      state.handleAckPayload(now, event.node, event.bytes);
      break;
    case 'user':
    case 'remote-state':
      // Ignore user messages of other programs (Serf, networkdb) and of hosts that are not members yet.
      // Anti-entropy will deliver their records once they are.
      if (event.bytes[0] !== STATE_MAGIC) break;
      if (event.type === 'user' && isNotice(event.bytes)) {
        state.handleMessage(now, '', event.bytes);
        break;
      }
      if (event.node === undefined) break;
      if (event.type === 'user') state.handleMessage(now, event.node, event.bytes);
      else state.handleRemoteState(now, event.node, event.bytes);
      break;
    default:
  }
}

/** Sends a revoked host the reason why it is ignored. */
export function answerBanned(now: number, state: StateNode, event: SwimEvent, swim: SwimNode): void {
  const notice = event.type === 'banned' ? state.noticeFor(event.name) : undefined;
  if (event.type === 'banned' && notice !== undefined) swim.sendUser(now, event.addr, notice);
}

/**
 * Sends the state layer's messages to known members, calling `onSent` for each. Forwarded messages can exceed
 * our packet size; these always go over a stream. Then updates the bans of membership.
 */
export function sendState(
  now: number,
  state: StateNode,
  swim: SwimNode,
  onSent: (out: StateTransmit) => void = () => {},
): void {
  const datagrams = new Map<string, Uint8Array[]>();
  for (let out = state.pollTransmit(); out !== undefined; out = state.pollTransmit()) {
    const to = swim.member(out.to);
    if (to === undefined) continue;
    onSent(out);
    const isReliable = out.reliable || out.bytes.length > swim.userPacketBytes;
    if (isReliable) swim.sendUserReliable(now, to.addr, out.bytes);
    else datagrams.getOrInsertComputed(out.to, () => []).push(out.bytes);
  }
  for (const [name, messages] of datagrams) swim.sendUser(now, swim.member(name)!.addr, ...messages);
  swim.setBans(now, state.bans());
}
