/** Waits for the reason to end a started daemon, and then stops it or lets it hand over. */
import { RestartRequest } from '../cluster/enrolment/forget.ts';
import type { Log } from '../platform/base/log.ts';
import { EXIT } from '../platform/cli/context.ts';
import type { Environment } from '../platform/config/environment.ts';
import type { ServiceManager } from '../platform/io/sockets/service-manager.ts';
import { outliveLauncher } from './handover/launcher.ts';
import type { PodTurn } from './handover/pod-turn.ts';
import type { Daemon } from './report-schema.ts';
import type { StopSignals } from './stop-signals.ts';
import { feedWatchdog } from './watchdog.ts';

/** Time to announce the leave. Peers that miss it detect it themselves. */
const STOP_DEADLINE_MS = 15_000;

interface Running {
  readonly daemon: Daemon;
  /** Present in a pod. */
  readonly turn: PodTurn | undefined;
  readonly signals: StopSignals;
  readonly manager: ServiceManager;
  readonly environment: Environment;
  readonly log: Log;
}

/** An exit code, or the request to start another daemon in this process. */
type Outcome = number | 'restart';

export async function runUntilStop(running: Running): Promise<Outcome> {
  const { daemon, turn, signals, manager } = running;
  const unwatch = feedWatchdog(manager, () => daemon.heartbeatAgeMs());
  const cause = await Promise.race([signals.stop, daemon.failed, ...(turn ? [turn.asked] : [])]);

  // A process that hands over must not feed the watchdog of the next one.
  unwatch();
  manager.stopping();

  if (cause === undefined) return stopAtSignal(running);
  return cause === 'handover' ? yieldToPod(running, turn!) : stopAfterFailure(running, cause);
}

async function stopAtSignal({ daemon, signals, environment, log }: Running): Promise<Outcome> {
  log.info({}, 'stopping');
  const removeTaps = daemon.config().removeTapsOnExit;
  const handover = signals.isHandover && !removeTaps ? daemon.handover() : undefined;
  if (!(await stopInTime(handover?.freeze() ?? daemon.stop({ removeTaps }), log))) return EXIT.failed;

  if (handover !== undefined) await outliveLauncher(handover, environment);
  return EXIT.good;
}

async function yieldToPod({ daemon, signals, log }: Running, turn: PodTurn): Promise<Outcome> {
  log.info({}, 'handing over to the daemon of a new pod, and standing by');
  const handover = daemon.handover();
  if (!(await stopInTime(handover?.freeze() ?? daemon.stop({ removeTaps: false }), log))) return EXIT.failed;

  turn.release();
  await handover?.forward(Promise.race([signals.stop, turn.successorEnded()]));
  return signals.isStopping ? EXIT.good : 'restart';
}

async function stopAfterFailure({ daemon, log }: Running, failure: Error): Promise<Outcome> {
  const isRestart = failure instanceof RestartRequest;
  if (isRestart) log.info({}, 'restarting without the cluster membership');
  else log.error({ err: failure }, 'stopping after a fatal error');

  const removeTaps = !isRestart && daemon.config().removeTapsOnExit;
  const hasStopped = await stopInTime(daemon.stop({ removeTaps }), log);
  return isRestart && hasStopped ? 'restart' : EXIT.failed;
}

/** Returns true if the daemon stopped without an error. */
async function stopInTime(stopping: Promise<void>, log: Log): Promise<boolean> {
  let timer: NodeJS.Timeout | undefined;
  const deadline = new Promise<false>((resolve) => {
    timer = setTimeout(() => {
      log.warn({ durationMs: STOP_DEADLINE_MS }, 'stopping took too long');
      resolve(false);
    }, STOP_DEADLINE_MS);
  });
  const stop = async (): Promise<boolean> => {
    try {
      await stopping;
      return true;
    } catch (err) {
      log.error({ err }, 'stopping failed');
      return false;
    }
  };
  const inTime = await Promise.race([stop(), deadline]);
  clearTimeout(timer);
  return inTime;
}
