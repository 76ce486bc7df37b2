import t from 'tap';
import { PolicedPorts } from '../../../../agent/overlay/policy/ports.ts';
import type { PortsOptions } from '../../../../agent/overlay/policy/ports.ts';
import { decodeNames } from '../../../../proto/policy/names-record.ts';

void t.test('the endpoint of a closed port is kept only for its last verdicts', async (test) => {
  let nowMs = 0;
  test.capture(performance, 'now', () => nowMs);
  const links = new Map<number, object>();
  const ports = new PolicedPorts({
    links: { onPort: (port: number) => links.get(port) },
    networks: { find: () => ({ network: { mode: 'off' } }), compile: () => ({ names: {} }) },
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

void t.test('without a mode, only the project of a container is announced', async (test) => {
  const names = { container: 'shop-db-1', compose: 'db', project: 'shop' };
  const network = { mode: 'off' };
  const announced: unknown[] = [];
  const ports = new PolicedPorts({
    links: { onPort: (port: number) => ({ port, mac: 2, endpoint: { id: 'e' }, network: { vni: 1 } }) },
    networks: { find: () => ({ network }), compile: () => ({ names }) },
    sets: { acquire() {}, release() {}, renew() {} },
    state: { put: (...args: unknown[]) => announced.push(decodeNames(args.at(-1) as Uint8Array)) },
    dataplane: { setPort() {} },
  } as unknown as PortsOptions);

  for (const mode of ['off', 'deny', 'off']) {
    network.mode = mode;
    ports.refresh(1);
  }
  test.strictSame(announced, [{ project: 'shop' }, names, { project: 'shop' }]);
});
