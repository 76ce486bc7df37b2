/** The step that a service needs, for each state that an interrupted deployment can leave. */
import tap from 'tap';
import type { ProjectContainer } from '../../../../../agent/clients/compose/engine/containers.ts';
import { describeStep, stepsOf } from '../../../../../agent/clients/deploy/planning/steps.ts';
import type { HostFacts, ServiceFacts } from '../../../../../agent/clients/deploy/planning/steps.ts';
import {
  checkUpdateSettings,
  updateSettings,
} from '../../../../../agent/clients/deploy/planning/update-settings.ts';
import { on, placed } from '../../compose/projects.ts';

type State = Partial<ProjectContainer>;
const OLD = { id: 'old' };
const DONE = { status: 'exited' };
const health = (status: string): State => ({ health: { status, checkedAt: '', output: '' } });

function planOf(kind: ServiceFacts['kind'], a: State[], b: State[], web: object = on('a')): string {
  const service = placed({ web }, on('a', 'b')).services[0]!;
  const settings = updateSettings(service.definition, false);
  const hosts = Object.entries({ a, b }).map(([name, states]) => ({
    link: { name, clockOffsetMs: 0 },
    containers: states.map((state) => ({
      name: 'one',
      service: 'web',
      status: 'running',
      exitCode: 0,
      startedMs: 1,
      ...state,
    })),
    outdated: new Map([['old', 'changed']]),
  })) as unknown as HostFacts[];
  const facts = { service, kind, limit: 'stores data', hasHealthCheck: false, settings };
  return stepsOf(facts, hosts, () => false)
    .map(describeStep)
    .join('; ');
}

void tap.test('a service', async (t) => {
  t.equal(planOf('replaceable', [{}], []), '');
  t.equal(planOf('replaceable', [OLD, {}], []), 'replace web on a: changed');
  t.equal(planOf('in-place', [OLD], []), 'recreate web on a: changed; in place, because it stores data');
  t.equal(planOf('replaceable', [{}], [DONE]), 'remove web on b');
  t.equal(planOf('replaceable', [{}], [], on('b')), 'create web on b; remove web on a');
  t.equal(planOf('replaceable', [{}], [], { ...on('a'), scale: 0 }), 'remove web on a');
  t.equal(planOf('in-place', [{ status: 'created' }], []), 'start web on a: one is stopped');
  t.equal(planOf('in-place', [{ status: 'restarting' }], []), 'wait for web on a: one is restarting');
  t.equal(planOf('in-place', [health('unhealthy')], []), 'wait for web on a: one is unhealthy');
  t.equal(
    planOf('in-place', [{ startedMs: Date.now() + 1e6 }], []),
    'wait for web on a: one has just started',
  );
  t.equal(planOf('watched', [OLD], [health('starting')]), 'wait for web on b: one is starting');
});

void tap.test('a job', async (t) => {
  t.equal(planOf('job', [], [], {}), 'run web on a', 'it runs on one of the default hosts');
  t.equal(planOf('job', [], [DONE], {}), '', 'it has run on another one');
  t.equal(planOf('job', [], [], on('a', 'b')), 'run web on a; run web on b');
  t.equal(planOf('job', [{}], []), 'wait for web on a: one is still running');
  t.equal(planOf('job', [{ status: 'created' }], []), 'run web on a');
  t.equal(planOf('job', [{ ...DONE, exitCode: 1 }], []), 'run web on a: it has failed before');
  t.equal(planOf('job', [{ ...DONE, ...OLD }], []), 'run web on a: changed');
});

void tap.test('update_config is obeyed, refused or reported', async (t) => {
  const servicesWith = (config: object) =>
    placed({ web: { ...on('a'), deploy: { update_config: config } } }).services;
  const { definition } = servicesWith({ parallelism: 0, delay: '1m30.5s', monitor: '200ms' })[0]!;
  t.strictSame(updateSettings(definition, true), {
    parallelism: Infinity,
    delayMs: 90_500,
    monitorMs: 200,
    graceMs: 0,
  });
  t.throws(() => checkUpdateSettings(servicesWith({ order: 'first' })), /unknown order "first"/);
  t.strictSame(checkUpdateSettings(servicesWith({ failure_action: 'pause' })), []);
  t.match(
    checkUpdateSettings(servicesWith({ failure_action: 'continue' })).join(),
    'failure_action of "web" has no effect',
  );
});
