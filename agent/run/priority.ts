/**
 * Raises the daemon's CPU priority, so that packets and gossip do not wait behind busy containers.
 *
 * A nice value counts only within a cgroup or autogroup, and a group's weight only among its siblings. So the
 * daemon also raises the groups that it has to itself. All of these are shares of the CPU. With a real-time
 * policy, a flood of packets could take all of it.
 *
 * All threads are raised, because the packet thread and the main thread wait for V8's helper threads. Child
 * programs start with the normal priority.
 */
import { readdirSync, readlinkSync, writeFileSync } from 'node:fs';
import { getPriority } from 'node:os';
import { everySeconds } from '../platform/base/beat.ts';
import type { Log } from '../platform/base/log.ts';
import { CpuCgroup, DEFAULT_WEIGHT, hasNormalPolicy, hasOwnAutogroup } from '../platform/io/cpu-group.ts';
import { setUninheritedNice } from '../platform/io/libc.ts';

/** This weighs as much as 28 normal threads. At -10, eight busy processes a core still delayed packets. */
const NICE = -15;
/**
 * A group competes with few others. These values leave a normal sibling a tenth of a core that is flooded.
 */
const WEIGHT = 1_000;
const AUTOGROUP_NICE = -10;
/** The kubelet writes a pod's weight again after a resize, and systemd does so when it reloads. */
const RENEW_SECONDS = 30;

/** Never fails. Returns a function that restores the weights of cgroups, which may outlive the process. */
export function raisePriority(isKubernetes: boolean, log: Log): () => void {
  const attempt = (step: () => void): void => {
    try {
      step();
    } catch (err) {
      log.debug({ err }, 'cannot change the CPU priority');
    }
  };
  const undo: (() => void)[] = [];
  attempt(() => {
    // The operator has chosen a priority with `nice` or `chrt`, or in a unit.
    if (getPriority() !== 0 || !hasNormalPolicy('/proc')) return;
    // The thread IDs in the procfs of another PID namespace would name other programs here.
    if (readlinkSync('/proc/self') !== `${process.pid}`) return;
    if (setUninheritedNice(process.pid, NICE) === 0) {
      raiseOtherThreads();
      process.on('worker', () => attempt(raiseOtherThreads));
    }
    if (hasOwnAutogroup('/proc', process.pid))
      attempt(() => writeFileSync('/proc/self/autogroup', `${AUTOGROUP_NICE}`));
    undo.push(raiseCgroup('/proc', process.pid, isKubernetes));
  });
  return () => undo.forEach(attempt);
}

/**
 * New threads start at nice 0, like child programs. They get the main thread's value, also after `renice`.
 */
function raiseOtherThreads(): void {
  for (const thread of readdirSync('/proc/self/task')) setUninheritedNice(Number(thread), getPriority());
}

/** Returns the function that restores the weight. Both throw the system's error. */
export function raiseCgroup(proc: string, pid: number, isKubernetes: boolean): () => void {
  const own = CpuCgroup.ofThisProcess(proc);
  // The first process of a container owns it, although probes and `kubectl exec` enter its cgroup.
  const container = isKubernetes && pid === 1 ? own : undefined;
  // With cgroupsPerQOS off, the kubelet creates no cgroups for pods.
  const pod = container?.pod() === undefined ? container : container.unsharedPod();
  const group = pod ?? (own?.weight() === DEFAULT_WEIGHT && own.hasOnly(pid) ? own : undefined);
  const before = group?.weight() ?? WEIGHT;
  if (group === undefined || before >= WEIGHT) return () => undefined;
  group.setWeight(WEIGHT);
  const stopRenewing =
    pod &&
    everySeconds(RENEW_SECONDS, () => {
      try {
        if ((pod.weight() ?? WEIGHT) < WEIGHT) pod.setWeight(WEIGHT);
      } catch {
        // `overlayd status` shows the weight that applies.
      }
    });
  return () => {
    stopRenewing?.();
    if (group.weight() === WEIGHT) group.setWeight(before);
  };
}
