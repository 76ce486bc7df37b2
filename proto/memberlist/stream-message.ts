import { ByteWriter } from '../bytes.ts';
import { wrapCompressed } from './compress.ts';
import { MESSAGE_TYPE, PUSH_PULL_HEADER, PUSH_PULL_NODE, USER_HEADER, encodeMessage } from './messages.ts';
import type { PushPullNode } from './messages.ts';
import { MsgpackWriter } from './msgpack-writer.ts';
import { writeLabel } from './packet.ts';
import type { Encryptor } from './encrypted-block.ts';
import { encryptFrame } from './stream-frame.ts';
import type { StreamMessage } from './stream-parser.ts';
import { writeStruct } from './struct.ts';

/** Wrappers of a message: compression (even if that makes it longer, as in Go), then encryption. */
export interface StreamWrapping {
  readonly compress?: boolean;
  readonly encryptor?: Encryptor | undefined;
  /** The cluster label. It is associated data in both directions, although only the dialler sends it. */
  readonly encryptLabel?: Uint8Array;
}

/** Encodes the message of a TCP stream. The dialler's begins with the cluster label, the answer has none. */
export function encodeStream(
  message: StreamMessage,
  label: Uint8Array,
  { compress = false, encryptor, encryptLabel = label }: StreamWrapping = {},
): Uint8Array {
  const plain = encodeBody(message);
  const body = compress ? wrapCompressed(plain) : plain;
  const out = new ByteWriter(body.length + 64 + label.length);
  writeLabel(out, label);
  out.raw(encryptor === undefined ? body : encryptFrame(encryptor, encryptLabel, body));
  return out.view();
}

function encodeBody(message: StreamMessage): Uint8Array {
  const out = new ByteWriter(1024);
  const writer = new MsgpackWriter(out);
  switch (message.type) {
    case 'pushPull': {
      out.u8(MESSAGE_TYPE.pushPull);
      const { join, nodes, packed, userState, signedInts } = message;
      const header = { join, nodes: nodes.length + (packed?.count ?? 0), userStateLen: userState.length };
      writeStruct(writer, PUSH_PULL_HEADER, header, signedInts);
      for (const node of nodes) writeStruct(writer, PUSH_PULL_NODE, node, signedInts);
      for (const wire of packed?.wires ?? []) out.raw(wire);
      out.raw(userState);
      break;
    }
    case 'user':
      out.u8(MESSAGE_TYPE.user);
      writeStruct(writer, USER_HEADER, { userMsgLen: message.bytes.length }, message.signedInts);
      out.raw(message.bytes);
      break;
    default:
      out.raw(encodeMessage(message));
  }
  return out.view();
}

/** Appends one node of a push/pull. */
export function writeNode(out: ByteWriter, node: PushPullNode): void {
  writeStruct(new MsgpackWriter(out), PUSH_PULL_NODE, node);
}
