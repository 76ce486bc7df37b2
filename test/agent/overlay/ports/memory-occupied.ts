/** A record of occupied ports whose file and clock belong to the test. */
import { OCCUPIED_FILE, OccupiedPorts } from '../../../../agent/overlay/ports/occupied-ports.ts';
import type { OccupiedOptions } from '../../../../agent/overlay/ports/occupied-ports.ts';
import { recordingLog } from '../../recording-log.ts';

export function memoryOccupied(more: Partial<OccupiedOptions> = {}) {
  const clock = { ms: 0 };
  const { log, lines } = recordingLog();
  let content = OCCUPIED_FILE.empty;
  const file: OccupiedOptions['file'] = {
    read: () => content,
    write: (next) => void (content = next),
    writeLater(next, onWritten) {
      content = next;
      onWritten();
    },
  };
  const restart = (): OccupiedPorts =>
    new OccupiedPorts({ file, opened: [], now: () => clock.ms, log, ...more });
  return { occupied: restart(), restart, clock, lines };
}
