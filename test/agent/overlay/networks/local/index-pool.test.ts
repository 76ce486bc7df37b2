import t from 'tap';
import { IndexPool } from '../../../../../agent/overlay/networks/local/index-pool.ts';

void t.test('indexes come again in turn, and not at once', async (test) => {
  const pool = new IndexPool(2, 5);
  test.same([pool.take(0), pool.take(0), pool.take(0), pool.take(0)], [2, 3, 4, undefined]);
  pool.free(1_000, 3);
  pool.free(1_500, 2);
  test.equal(pool.take(2_000), undefined, 'its last holder may be heard of yet');
  test.same([pool.take(3_000), pool.take(3_400), pool.take(3_500)], [3, undefined, 2]);
});
