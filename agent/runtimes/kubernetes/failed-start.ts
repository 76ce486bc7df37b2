/** Reports a daemon that cannot start: to the doctor at once, and in the Node's condition if it lasts. */
import { everySeconds } from '../../platform/base/beat.ts';
import { CAUSE } from '../../platform/base/findings/causes.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { systemRng } from '../../platform/base/entropy.ts';
import { findingOf } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import type { Log } from '../../platform/base/log.ts';
import { CoalescedTask } from '../../platform/base/serial-queue.ts';
import type { Unwatch } from '../../platform/base/signal.ts';
import { environmentName } from '../../platform/base/setting.ts';
import { OPTIONS } from '../../platform/config/options.ts';
import { writeStartFailure } from '../../platform/store/pod-files.ts';
import type { Account } from './account.ts';
import { KubernetesClient } from './api/client.ts';
import { OwnCondition } from './condition.ts';
import { NODES } from './nodes.ts';

export interface FailedStartParts {
  readonly account: Account;
  readonly nodeName: string;
  /** The admin socket. */
  readonly socket: string;
  readonly log: Log;
}

export class FailedStart {
  readonly sinceMs = monotonicMs();
  readonly #parts: FailedStartParts;
  readonly #api: KubernetesClient;
  readonly #unwatch: Unwatch;
  #finding: Finding | undefined;

  /** Call `report` at once. */
  constructor(parts: FailedStartParts) {
    const { account, nodeName: self, log } = parts;
    const api = new KubernetesClient(account, systemRng(), log);
    const nodes = api.watch({ ...NODES, fieldSelector: `metadata.name=${self}` });
    const condition = new OwnCondition({ self, api, nodes, isAlone: () => true, log });
    const step = new CoalescedTask(() =>
      condition.step(monotonicMs(), { reason: 'OverlaydStartFailed', ...this.#finding! }),
    );
    this.#parts = parts;
    this.#api = api;
    this.#unwatch = everySeconds(1, () => step.schedule());
  }

  report(error: unknown): void {
    const { socket, log } = this.#parts;
    const finding = startFinding(error);
    if (finding.what === this.#finding?.what) return;
    this.#finding = finding;
    log.error({ err: error }, 'overlayd cannot start on this Node; retrying');
    writeStartFailure(socket, finding, log);
  }

  close(): Promise<void> {
    this.#unwatch();
    return this.#api.close();
  }
}

/** The hints of errors name flags, and programs that are usual on Docker hosts. */
function startFinding(error: unknown): Finding {
  const { what, cure: hint = 'Read the log of this pod.' } = findingOf('daemon', error);
  const fix = hint
    .replace(/ \(dockerd in swarm mode[^)]*\)/, ', such as a leftover of an earlier pod network')
    .replaceAll(/--([a-z-]+)/g, (text, name: string) =>
      OPTIONS.some(({ flag }) => flag === name) ? environmentName(name) : text,
    )
    .replaceAll('all hosts', 'all Nodes and other hosts');
  return {
    check: 'daemon',
    severity: 'error',
    id: CAUSE.cannotStart,
    what: `the pods of this Node have no network, because overlayd cannot start: ${what}`,
    cure: `${fix} Options are set in the manifest or the Helm values. The daemon keeps trying.`,
  };
}
