import tap from 'tap';
import { fromHex } from '../../../proto/bytes.ts';
import { isResponseTo, isServerFailure, isStandardQuery } from '../../../proto/names/forwarding.ts';
import { RCODE, writeFailure } from '../../../proto/names/message.ts';

/** A query for the name `a`. All fields are hexadecimal. */
function query({
  id = '1234',
  flags = '0100',
  type = '0001',
  kind = '0001',
  letter = '61',
} = {}): Uint8Array {
  return fromHex(`${id}${flags}000100000000000001${letter}00${type}${kind}`);
}

void tap.test("only standard queries go to the host's DNS servers", async (t) => {
  t.ok(isStandardQuery(query()));
  t.ok(isStandardQuery(query({ type: '0010' })), 'TXT');
  t.notOk(isStandardQuery(query({ type: '00fb' })), 'IXFR');
  t.notOk(isStandardQuery(query({ type: '00fc' })), 'AXFR');
  t.notOk(isStandardQuery(query({ flags: '2800' })), 'UPDATE');
  t.notOk(isStandardQuery(query({ kind: '0003' })), 'class CH');
  t.notOk(isStandardQuery(query().subarray(0, 14)), 'a truncated query');
});

void tap.test('a response has a whole header, the QR bit and the ID of its query', async (t) => {
  const response = writeFailure(query());
  t.ok(isResponseTo(query(), response));
  t.notOk(isResponseTo(query({ id: '1235' }), response));
  t.notOk(isResponseTo(query(), query()));
  t.notOk(isResponseTo(query(), response.subarray(0, 11)));
});

void tap.test('a response repeats the question, unless it has no result', async (t) => {
  const responseTo = (fields: Parameters<typeof query>[0]) => writeFailure(query(fields), RCODE.noError);
  t.ok(isResponseTo(query(), responseTo({ letter: '41' })), 'the name may differ in case');
  for (const fields of [{ letter: '62' }, { type: '001c' }, { kind: '00ff' }])
    t.notOk(isResponseTo(query(), responseTo(fields)), JSON.stringify(fields));
  t.notOk(isResponseTo(query({ type: '0041' }), responseTo({ type: '0061' })), 'a type has no case');
  t.notOk(isResponseTo(query(), responseTo({}).subarray(0, 18)), 'the question is cut short');
  const isAccepted = (flags: string) => isResponseTo(query(), fromHex(`1234${flags}0000000000000000`));
  t.strictSame(['8180', '8183', '8181', '8185', '8380'].filter(isAccepted), ['8181', '8185', '8380']);
});

void tap.test('NXDOMAIN is final, but a failure leads to the next server', async (t) => {
  const nameError = 3;
  const rcodes = [RCODE.noError, nameError, RCODE.serverFailure, RCODE.notImplemented, RCODE.refused];
  t.strictSame(
    rcodes.map((rcode) => isServerFailure(writeFailure(query(), rcode))),
    [false, false, true, true, true],
  );
});
