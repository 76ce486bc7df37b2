/** What the wait for a change of mesh ports reports of each kind of host. */
import t from 'tap';
import { MeshChecks } from '../../../../agent/inspect/listings/mesh-checks.ts';
import type { MeshChecksOptions } from '../../../../agent/inspect/listings/mesh-checks.ts';
import type { ClosedPorts } from '../../../../agent/inspect/listings/schemas.ts';
import { checkWarnings } from '../../../../agent/overlay/ports/host-check.ts';
import { encodeMeta } from '../../../../proto/swim/meta.ts';

const ROUNDS = 4;
const closed = [{ ports: '8080/tcp', reason: 'in-use' }];
/** The response of each host to its nth request. */
const HOSTS: Record<string, (count: number) => ClosedPorts | undefined> = {
  behind: () => ({ closed: [], isApplied: false }),
  down: () => undefined,
  late: (count) => (count < 3 ? { closed: [], isApplied: false } : { closed, isApplied: true }),
  old: () => ({ closed }),
  silent: () => undefined,
};

void t.test('only hosts that are behind or silent are asked again, and they are named', async (sub) => {
  const counts: Record<string, number> = {};
  const meta = encodeMeta({ stateProtocolMin: 1, stateProtocolMax: 1, epoch: 1n });
  const checks: MeshChecks = new MeshChecks({
    gossip: {
      swim: {
        self: { name: 'a' },
        member: (name: string) => ({ state: name === 'down' ? 'dead' : 'alive', meta }),
      },
    },
    otherHosts: () => Object.keys(HOSTS),
    ports: {
      closedAmong: () => [],
      networksOf: () => [undefined],
      publicationOf: () => '',
      hasApplied: () => true,
    },
    exchange: {
      async askClosedPorts(host: string) {
        const count = (counts[host] = (counts[host] ?? 0) + 1);
        // This stands for the end of the total time.
        if (count === ROUNDS) checks.close();
        return HOSTS[host]!(count);
      },
    },
  } as unknown as MeshChecksOptions);

  const check = await checks.confirm([{ protocol: 'tcp', hostPort: 8080 }]);
  sub.strictSame(counts, { behind: ROUNDS, late: 3, old: 1, silent: ROUNDS });
  sub.strictSame(checkWarnings(check), [
    'mesh port 8080/tcp is not open on late, old: another program or container uses the port. Run "overlayd doctor" there for the fix.',
    'it is unknown whether the mesh ports are open on behind: the change was not confirmed in time',
    'it is unknown whether the mesh ports are open on down: overlayd is down there',
    'it is unknown whether the mesh ports are open on silent: the request was not answered',
  ]);
  sub.strictSame(
    checkWarnings(check, 'closed').map((line) => /are closed on (\w+)/.exec(line)?.[1]),
    ['behind', 'down', 'silent'],
  );
});
