import t from 'tap';
import { KeyedMutex } from '../../../agent/networks/keyed-mutex.ts';

void t.test('one thing at a time under one key', async (test) => {
  const mutex = new KeyedMutex();
  const order: string[] = [];
  let end: () => void = () => undefined;
  const held = new Promise<void>((resolve) => (end = resolve));
  const work = (name: string, until?: Promise<void>) => async () => {
    order.push(`${name} begins`);
    await until;
    order.push(`${name} ends`);
    if (until !== undefined) throw new Error(name);
    return name;
  };
  const first = mutex.take('k', work('a', held));
  const second = mutex.take('k', work('b'));
  test.equal(await mutex.take('other', work('c')), 'c');
  end();
  await test.rejects(first, { message: 'a' });
  test.equal(await second, 'b', 'whatever became of the first');
  test.same(order, ['a begins', 'c begins', 'c ends', 'a ends', 'b begins', 'b ends']);
});
