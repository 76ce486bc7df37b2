import t from 'tap';
import { PolicedPorts } from '../../../../agent/overlay/policy/ports.ts';
import type { PortsOptions } from '../../../../agent/overlay/policy/ports.ts';

void t.test('the endpoint of a closed port is kept only for its last verdicts', async (test) => {
  let nowMs = 0;
  test.capture(performance, 'now', () => nowMs);
  const links = new Map<number, object>();
  const ports = new PolicedPorts({
    links: { onPort: (port: number) => links.get(port) },
    networks: { find: () => ({ network: { mode: 'off' } }), compile: () => ({}) },
    sets: { acquire() {}, release() {} },
    dataplane: { setPort() {} },
  } as unknown as PortsOptions);
  const close = (port: number): void => {
    links.delete(port);
    ports.refresh(port);
  };
  const all = [1, 2, 3, 4];
  const named = (): number[] => all.filter((port) => ports.onPort(port) !== undefined);

  for (const port of all) {
    links.set(port, { port, endpoint: { id: `e${port}` }, network: { vni: 1 } });
    ports.refresh(port);
  }
  close(1);
  nowMs += 10_000;
  close(2);
  test.same(named(), all);

  nowMs += 120_000;
  close(3);
  test.same(named(), [3, 4]);
});
