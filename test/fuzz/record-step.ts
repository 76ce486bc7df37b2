/**
 * The form of a record in a script. The step's option is the table, and its body is:
 *
 *   u8 flags (1 in the network's scope, 2 delete) · u8 length of the key · key · value
 */
import type { StateNode, StateRecord, Table } from '../../proto/state/interface.ts';
import { KEY_MAX_BYTES, VALUE_MAX_BYTES } from '../../proto/state/records/record.ts';
import { concat } from '../../proto/tunnel/crypto.ts';
import { unlessRefused } from './checks.ts';
import type { SeedStep, Step } from './script.ts';

export type ScriptedRecord = Pick<StateRecord, 'scope' | 'table' | 'key' | 'value'>;

const IN_NETWORK = 1;
const DELETE = 2;

export function recordStep({ scope, table, key, value }: ScriptedRecord): SeedStep<'record'> {
  return ['record', table, concat(Uint8Array.of(scope === 0 ? 0 : IN_NETWORK, key.length), key, value)];
}

export function readRecordStep({ option, body }: Step<string>, vni: number): ScriptedRecord {
  const [flags = 0, keyBytes = 0] = body;
  const valueAt = 2 + Math.min(keyBytes, KEY_MAX_BYTES);
  return {
    scope: flags & IN_NETWORK ? vni : 0,
    table: option as Table,
    key: body.slice(2, valueAt),
    value: body.slice(valueAt, valueAt + VALUE_MAX_BYTES),
  };
}

/** Lets the sender sign the record, unless its own state layer refuses the table or the size. */
export function writeRecord(now: number, sender: StateNode, vni: number, step: Step<string>): void {
  const { scope, table, key, value } = readRecordStep(step, vni);
  const [flags = 0] = step.body;

  if (flags & DELETE) unlessRefused(() => sender.delete(now, scope, table, key), RangeError);
  else unlessRefused(() => sender.put(now, scope, table, key, value), RangeError);
}
