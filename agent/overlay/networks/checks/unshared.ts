/**
 * Reports the networks, removals, rules and ports that this worker has, but no administrator. The backup of a
 * restored administrator lacks them, or they are this host's own from before its demotion. A worker announces
 * none of them, so they spread only when an administrator repeats them.
 */
import type { ServicePortRecord } from '../../../../proto/networks/service-ports.ts';
import type { State } from '../../../../proto/state/replica/state.ts';
import type { MadeNetwork } from '../../../../proto/state/values/network.ts';
import { inviteWith } from '../../../platform/base/invite-advice.ts';
import { everySeconds } from '../../../platform/base/beat.ts';
import { monotonicMs } from '../../../platform/base/clock.ts';
import { limited } from '../../../platform/base/findings/finding.ts';
import type { Finding } from '../../../platform/base/findings/finding.ts';
import { PROTOCOL_NAMES } from '../../../platform/base/ip-protocols.ts';
import { listedHosts } from '../../../platform/base/findings/limits.ts';
import { quoted } from '../../../platform/base/shell.ts';
import { unwatchAll } from '../../../platform/base/signal.ts';
import type { Unwatch } from '../../../platform/base/signal.ts';
import type { Feature } from '../../../platform/feature/feature.ts';
import type { NetworkDefinitions } from '../definitions/definitions.ts';
import { UPDATABLE_KEYS, updateValueOf } from '../options.ts';
import type { NetworkUpdate } from '../options.ts';
import { createCommand } from '../own-role.ts';
import { announceReport, checkReports, settingsText, updateCommand } from './unshared-reports.ts';

export interface UnsharedOptions {
  readonly self: string;
  readonly definitions: Pick<NetworkDefinitions, 'role' | 'find' | 'unannounced' | 'changed'>;
  readonly rules: { unannounced(): readonly string[] };
  readonly ports: { unannounced(): readonly ServicePortRecord[] };
  readonly state: Pick<
    State,
    'rights' | 'administrators' | 'hasRecordsOfAdministrators' | 'records' | 'put' | 'delete'
  >;
  readonly isEphemeral: () => boolean;
  /** Makes gossip send what this host has announced. */
  readonly touch: () => void;
}

interface UnsharedChange {
  readonly what: string;
  /** The sentences that tell how an administrator repeats the change. */
  readonly repeat?: string;
  /** A repetition creates another network, so this host must join again in any case. */
  readonly isNew?: true;
  readonly update?: [id: string, NetworkUpdate];
}

const CHECK_SECONDS = 10;
/** An administrator announces a record that lacks copies within 40 seconds (republish-planner.ts). */
const REPORT_AFTER_MS = 60_000;

export class UnsharedRecords implements Feature {
  readonly close: Unwatch;
  readonly #options: UnsharedOptions;
  /** Since when each change has been missing while this host had all records of an administrator. */
  #sinceMs = new Map<string, number>();
  #announced = JSON.stringify({ updates: [], isLasting: false });

  constructor(options: UnsharedOptions) {
    this.#options = options;
    this.close = unwatchAll(
      everySeconds(CHECK_SECONDS, () => void this.#lastingChanges()),
      options.definitions.changed.watch(() => void (this.#sinceMs.size > 0 && this.#lastingChanges())),
    );
  }

  findings(): Finding[] {
    const { self, definitions, state, isEphemeral } = this.#options;
    if (!definitions.role.isWorker) return checkReports(state, definitions);
    const up = state.administrators();
    const down = state.rights.allAdministrators().filter((name) => !up.includes(name));
    const token = isEphemeral()
      ? 'run "overlayd join TOKEN" with the token of the group'
      : `join with a token from ${inviteWith(definitions.role.networks, `--replace ${self}`)}`;
    const rejoin = `stop the containers on that network, run "overlayd leave --forget" here, and ${token}.`;
    const findings = this.#lastingChanges().map(({ what, repeat, isNew }): Finding => {
      const steps = [
        down.length > 0 && `Start ${listedHosts(down)}, which may have it.`,
        repeat &&
          `If the change is wanted, for example after the restore of an administrator, repeat it. ${repeat}`,
        `${isNew ? 'In either case' : 'To drop the change'}, ${rejoin}`,
      ];
      return {
        check: 'roles',
        severity: 'warn',
        what: `a worker has a change that no administrator${down.length === 0 ? '' : ' that is up'} has: ${what}`,
        cure: steps.filter(Boolean).join(' '),
      };
    });
    return limited(findings);
  }

  /** Updates the report, and returns the changes that have been missing for REPORT_AFTER_MS. */
  #lastingChanges(): UnsharedChange[] {
    const { definitions, state, touch } = this.#options;
    const now = monotonicMs();
    const found =
      definitions.role.isWorker && state.hasRecordsOfAdministrators() ? this.#unsharedChanges() : [];
    this.#sinceMs = new Map(found.map(({ what }) => [what, this.#sinceMs.get(what) ?? now]));
    const lasting = found.filter(({ what }) => now - this.#sinceMs.get(what)! >= REPORT_AFTER_MS);
    // An administrator compares an update with its own network, so that needs no delay.
    const report = {
      updates: found.flatMap(({ update }) => (update ? [update] : [])),
      isLasting: lasting.length > 0,
    };
    if (JSON.stringify(report) !== this.#announced) {
      announceReport(state, report);
      this.#announced = JSON.stringify(report);
      touch();
    }
    return lasting;
  }

  #unsharedChanges(): UnsharedChange[] {
    const { definitions, rules, ports } = this.#options;
    const { role } = definitions;
    const { changed, removed } = definitions.unannounced();
    return [
      ...removed.map(({ name, made }) => ({
        what: `the removal of network "${name}"`,
        repeat: role.advice(`overlayd networks rm ${made.id}`),
      })),
      ...changed.map(({ own, announced }) => this.#networkChange(own, announced)),
      ...rules.unannounced().map((name) => ({
        what: `the stored rules of network "${name}"`,
        repeat: `Save the output of "overlayd policy show ${name}" on this host as FILE, and check it. ${role.advice(`overlayd policy apply ${name} FILE`)}`,
      })),
      ...ports.unannounced().map(({ isClosed, network, name, hostPort, port, protocol }) => {
        const [verb, mapping] = isClosed ? ['unpublish', hostPort] : ['publish', `${hostPort}:${port}`];
        const suffix = (PROTOCOL_NAMES as Readonly<Record<number, string>>)[protocol];
        const where = definitions.find(network)?.name ?? network;
        return {
          what: `${isClosed ? 'closed' : 'published'} port ${hostPort}/${suffix} of "${name}"`,
          repeat: role.advice(
            `overlayd services ${verb} ${quoted(name)} ${mapping}/${suffix} --network ${where}`,
          ),
        };
      }),
    ];
  }

  #networkChange({ name, encrypted, made }: MadeNetwork, announced: MadeNetwork | undefined): UnsharedChange {
    const { definitions } = this.#options;
    const { role } = definitions;
    const own = definitions.find(made.id);
    if (announced === undefined)
      return {
        what: `network "${name}"`,
        ...(own?.id === made.id && { repeat: role.advice(createCommand(own)), isNew: true }),
      };
    const keys = UPDATABLE_KEYS.filter(
      (key) => updateValueOf(made, key) !== updateValueOf(announced.made, key),
    );
    const update: NetworkUpdate = {
      ...(encrypted && !announced.encrypted && { encrypted }),
      ...Object.fromEntries(keys.map((key) => [key, updateValueOf(made, key)])),
    };
    if (settingsText(update) === '') return { what: `an update of network "${name}"` };
    return {
      what: `the settings ${settingsText(update)} of network "${name}"`,
      repeat: role.advice(updateCommand(definitions, { id: made.id, name }, update)),
      update: [made.id, update],
    };
  }
}
