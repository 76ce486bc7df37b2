/** Checks the round trips of the state layer's messages, and of the values in every table with a codec. */
import { decodeRangeMessage, isRangeMessage } from '../../proto/ipam/ask.ts';
import {
  decodeAllocationRecord,
  decodeReplicaRecord,
  encodeAllocationRecord,
  encodeReplicaRecord,
} from '../../proto/ipam/records.ts';
import { decodeOperation, encodeOperation } from '../../proto/keyring/operation.ts';
import { decodeNames, encodeNames } from '../../proto/policy/names-record.ts';
import type { Family } from '../../proto/prefix.ts';
import { TABLE } from '../../proto/state/interface.ts';
import { decodeAliases, encodeAliases } from '../../proto/state/values/aliases.ts';
import { NO_ROLE, decodeEndpoint, encodeEndpoint } from '../../proto/state/values/endpoint.ts';
import type { EndpointValue } from '../../proto/state/values/endpoint.ts';
import { decodeInterest, encodeInterest } from '../../proto/state/values/interest.ts';
import { decodeGone, encodeGone } from '../../proto/state/values/network-gone.ts';
import { decodeNetwork, encodeNetwork } from '../../proto/state/values/network.ts';
import { decodePublicAddresses, encodePublicAddresses } from '../../proto/state/values/public-addresses.ts';
import {
  decodeServicePort,
  decodeServicePortKey,
  encodeServicePort,
  servicePortKey,
} from '../../proto/state/values/service-port.ts';
import { decodeVtep, encodeVtep } from '../../proto/state/values/vtep.ts';
import { decodeDepartures, encodeDepartures, isDepartureMessage } from '../../proto/state/wire/departures.ts';
import * as wire from '../../proto/state/wire/messages.ts';
import type { Message } from '../../proto/state/wire/messages.ts';
import { EXPLAIN, decodeRpc, encodeRpc, isRpcMessage } from '../../proto/state/wire/rpc.ts';
import { checkRoundTrip, unlessRefused } from './checks.ts';
import type { ScriptedRecord } from './record-step.ts';

/** The encoder omits the parts at the end that have their default. */
function withDefaults(value: EndpointValue): EndpointValue {
  return { claims: [], aliases: [], ports: [], role: NO_ROLE, aliasRecords: 0, ...value };
}

/** `key` is that of a pool, whose 17th byte is the family. */
const familyOf = (key: Uint8Array): Family => (key[16] === 6 ? 6 : 4);

export function checkRecord({ table, key, value }: ScriptedRecord): unknown {
  const family = familyOf(key);
  switch (table) {
    case TABLE.vtep:
      return checkRoundTrip({ decode: decodeVtep, encode: encodeVtep }, value);
    case TABLE.interest:
      return checkRoundTrip({ decode: decodeInterest, encode: encodeInterest }, value);
    case TABLE.network:
      return checkRoundTrip({ decode: decodeNetwork, encode: encodeNetwork }, value);
    case TABLE.endpoint:
      return checkRoundTrip(
        { decode: decodeEndpoint, encode: encodeEndpoint, normalize: withDefaults },
        value,
      );
    case TABLE.service:
      checkRoundTrip({ decode: decodeServicePortKey, encode: servicePortKey }, key);
      return checkRoundTrip({ decode: decodeServicePort, encode: encodeServicePort }, value);
    case TABLE.keyring:
      return checkRoundTrip({ decode: decodeOperation, encode: encodeOperation }, value);
    case TABLE.networkGone:
      return checkRoundTrip({ decode: decodeGone, encode: encodeGone }, value);
    case TABLE.range:
      return checkRoundTrip(
        {
          decode: (bytes) => decodeAllocationRecord(bytes, family),
          encode: (record) => encodeAllocationRecord(record, family),
        },
        value,
      );
    case TABLE.rangeReplica:
      return checkRoundTrip(
        {
          decode: (bytes) => decodeReplicaRecord(bytes, family),
          encode: (record) => encodeReplicaRecord(record, family),
        },
        value,
      );
    case TABLE.aliases:
      return checkRoundTrip({ decode: (values) => values.flatMap(decodeAliases), encode: encodeAliases }, [
        value,
      ]);
    case TABLE.policyNames:
      return checkRoundTrip(
        { decode: decodeNames, encode: (names) => encodeNames(names) ?? Uint8Array.of(0) },
        value,
      );
    case TABLE.publicAddresses:
      return checkRoundTrip({ decode: decodePublicAddresses, encode: encodePublicAddresses }, value);
    default:
      return undefined;
  }
}

export function checkMessage(bytes: Uint8Array): unknown {
  if (isRangeMessage(bytes)) return unlessRefused(() => decodeRangeMessage(bytes));
  if (isDepartureMessage(bytes))
    return checkRoundTrip({ decode: decodeDepartures, encode: encodeDepartures }, bytes);
  if (isRpcMessage(EXPLAIN, bytes))
    return checkRoundTrip(
      { decode: (message) => decodeRpc(EXPLAIN, message), encode: (message) => encodeRpc(EXPLAIN, message) },
      bytes,
    );

  return checkRoundTrip(
    { decode: (message) => wire.decodeMessage(message, 0), encode: encodeMessage },
    bytes,
  );
}

function encodeMessage(message: Message): Uint8Array {
  switch (message.kind) {
    case 'update':
      return wire.encodeUpdate(message.update);
    case 'delta':
      return wire.encodeDelta(message.update, message.flags, message.manifest);
    case 'heads':
      return wire.encodeHeads(message.heads);
    case 'pull':
      return wire.encodePull(message.log, message.from);
    case 'sync':
      return wire.encodeSync(message.sync);
    case 'tree':
      return wire.encodeTree(message.tree);
    case 'busy':
      return wire.encodeBusy(message.id, message.retryAfterMs);
    case 'notice':
      return wire.encodeNotice(message.revocation);
    case 'outdated':
      return wire.encodeOutdated(message.minEpoch);
    case 'unknown':
      return Uint8Array.of(wire.STATE_MAGIC, wire.STATE_VERSION + 1);
  }
}
