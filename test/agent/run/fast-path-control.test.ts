/** When a restarted daemon replaces the fast path filters of its previous run. */
import t from 'tap';
import { Signal } from '../../../agent/platform/base/signal.ts';
import { controlFastPath } from '../../../agent/run/fast-path-control.ts';
import type { FastPathControlParts } from '../../../agent/run/fast-path-control.ts';

for (const [isPolicy, isKnownAtStart] of [
  [true, true],
  [true, false],
  [false, true],
  [false, false],
]) {
  void t.test(
    `${isPolicy ? 'a stricter policy mode' : 'another egress host'} that is learned ${isKnownAtStart ? 'during' : 'after'} the start ends the wait for records`,
    async (test) => {
      const fastPath = {
        isInherited: true,
        takeOver: async () => void (fastPath.isInherited = false),
        suspend: () => undefined,
      };
      const policy = { hasTightened: isPolicy && isKnownAtStart, tightened: new Signal() };
      const egressHosts = { hasOptionChanged: !isPolicy && isKnownAtStart, optionChanged: new Signal() };
      const control = await controlFastPath({
        dataplane: { isStandby: false },
        fastPath,
        policy,
        egressHosts,
        gossip: { isAlone: () => false, left: new Signal(), changed: { clusterRecords: new Signal() } },
        state: { hasAllRecords: () => false },
        swim: { self: { state: 'alive' } },
        keys: { isClosed: false },
        identities: { revokedSelf: () => undefined },
      } as unknown as FastPathControlParts);
      test.teardown(() => control.close?.());
      test.equal(fastPath.isInherited, !isKnownAtStart);
      (isPolicy ? policy.tightened : egressHosts.optionChanged).emit();
      test.equal(fastPath.isInherited, false);
    },
  );
}
