/**
 * The cases of the NetworkPolicy compiler that the property test does not make: limits, odd objects, and
 * descriptions.
 */
import t from 'tap';
import { compile } from '../../../../agent/runtimes/kubernetes/policy/compiler.ts';
import type { Compilation } from '../../../../agent/runtimes/kubernetes/policy/compiler.ts';
import { networkPolicySchema } from '../../../../agent/runtimes/kubernetes/policy/network-policy.ts';
import { podId, podSchema } from '../../../../agent/runtimes/kubernetes/policy/objects.ts';
import type { CompiledRules } from '../../../../proto/policy/declared.ts';
import { PORT_RULES_MAX } from '../../../../proto/policy/rows.ts';
import type { PolicyRule } from '../../../../proto/policy/rows.ts';
import { policyObject } from '../../../model/network-policy.ts';
import type { PolicySpec } from '../../../model/network-policy.ts';
import {
  NODE_IPS,
  podObject,
  serviceObject,
  sliceObject,
  stateOf,
  uidOf,
  verdictOf,
} from './policy-objects.ts';
import type { Objects, TestPod } from './policy-objects.ts';

const WEB: TestPod = {
  namespace: 'shop',
  name: 'web',
  labels: { app: 'web' },
  ports: [],
  ips: ['10.244.0.2'],
};
const DB: TestPod = { ...WEB, name: 'db', labels: { app: 'db' }, ips: ['10.244.0.3'] };
const AT_DB = { ip: '10.244.0.3', pod: DB };
const DB_PEER = { podSelector: { matchLabels: DB.labels } };

function range<T>(length: number, make: (i: number) => T): T[] {
  return Array.from({ length }, (_, i) => make(i));
}

/** Compiles one policy, `shop/p`, for WEB. */
function compiled(spec: PolicySpec | object, more: Partial<Objects> = {}): Compilation {
  const policies = [policyObject('shop', 'p', spec)];
  const objects = { namespaces: { shop: {} }, pods: [WEB, DB].map(podObject), policies, ...more };
  return compile(stateOf(objects), new Set([uidOf(WEB)]));
}

void t.test('a pod has no rules until the pod and its namespace are known', async (t) => {
  t.equal(compiled({}, { pods: [] }).pods.size, 0);
  t.equal(compiled({}, { namespaces: {} }).pods.size, 0);
  t.match(compiled({}, { policies: [] }).pods.get(uidOf(WEB)), {
    rules: { ingress: 'open', egress: 'open' },
  });
});

void t.test('rules and denials name their NetworkPolicy', async (t) => {
  const result = compiled({ ingress: [{ ports: [{ port: 1 }] }, { from: [DB_PEER] }] });
  t.equal(verdictOf(result, WEB, 'in', AT_DB, 'TCP', 2), 'NetworkPolicy shop/p, ingress rule 2');
  t.match(result.pods.get(uidOf(WEB)), {
    rules: { isolatedBy: { in: 'the pod is isolated by NetworkPolicy shop/p', out: undefined } },
  });
});

void t.test('equal selectors share a set, and a new pod changes only that set', async (t) => {
  const expression = { key: 'app', operator: 'In', values: ['db'] };
  const spec = {
    ingress: [{ from: [DB_PEER] }],
    egress: [{ to: [{ podSelector: { matchExpressions: [expression] } }] }],
  };
  const second = { ...DB, name: 'db2' };
  const [before, after] = [compiled(spec), compiled(spec, { pods: [WEB, DB, second].map(podObject) })];
  t.strictSame(after.pods, before.pods);
  const ofPods = [...after.sets.values()].filter(({ pods }) => pods.length > 0);
  t.strictSame(ofPods, [{ pods: [uidOf(DB), uidOf(second)], members: [] }]);
});

void t.test('a part of a policy that cannot be read allows nothing', async (t) => {
  for (const rule of [
    { from: [{}] },
    { from: [{ serviceAccountSelector: {} }] },
    { from: [{ ...DB_PEER, ipBlock: { cidr: '0.0.0.0/0' } }] },
    { from: [{ podSelector: { matchExpressions: [{ key: 'app', operator: 'Gt' }] } }] },
    { from: [{ ipBlock: { cidr: '10.0.0.0/8', except: ['010.1.0.0/x'] } }] },
    { from: [{ ipBlock: { cidr: '10.0.0.0/8', except: ['0.0.0.0/0'] } }] },
    { ports: [{ protocol: 'QUIC' }] },
    { ports: [{ port: 80, endPort: 79 }] },
    { ports: [{ endPort: 80 }] },
    { to: [DB_PEER] },
    { methods: ['GET'] },
    'all',
  ]) {
    const spec = { ingress: [rule, { ports: [{ port: 81 }] }] };
    const verdicts = [80, 81].map((port) => verdictOf(compiled(spec), WEB, 'in', AT_DB, 'TCP', port));
    t.strictSame(verdicts, [undefined, 'NetworkPolicy shop/p, ingress rule 2'], JSON.stringify(rule));
    const { unreadable } = networkPolicySchema.parse({ metadata: { namespace: 'a', name: 'b' }, spec });
    t.strictSame(unreadable, ['ingress rule 1']);
  }
  const result = compiled({
    podSelector: { matchExpressions: [{ key: 'a', operator: 'Gt' }] },
    ingress: [{}],
  });
  for (const direction of ['in', 'out'] as const)
    t.equal(
      verdictOf(result, WEB, direction, AT_DB, 'TCP', 80),
      undefined,
      `an unreadable selector: ${direction}`,
    );
});

void t.test('a pod is reduced to its labels, named ports and addresses', async (t) => {
  const named = (name: string): object => ({ ports: [{ name, containerPort: 80 }, { containerPort: 81 }] });
  const spec = {
    containers: [named('main')],
    initContainers: [named('init'), { ...named('sidecar'), restartPolicy: 'Always' }],
  };
  const ports = podSchema.parse({ ...podObject(WEB), spec })?.ports;
  t.strictSame(
    ports,
    ['main', 'sidecar'].map((name) => ({ name, protocol: 'tcp', port: 80 })),
  );
  t.equal(podSchema.parse({ ...podObject(WEB), spec: { hostNetwork: true } }), null);
  t.equal(podSchema.parse({ ...podObject(WEB), status: { phase: 'Succeeded' } }), null);
});

void t.test("a mirror pod stands for its static pod, and never for another namespace's pod", async (t) => {
  const hash = '0123456789abcdef'.repeat(2);
  const idOf = (namespace: string, mirrored: string): string | undefined => {
    const annotations = { 'kubernetes.io/config.mirror': mirrored };
    return podSchema.parse({ metadata: { namespace, name: 'a', uid: 'a-b', annotations }, spec: {} })?.id;
  };
  t.equal(idOf('shop', hash), podId('shop', hash));
  t.not(idOf('other', hash), podId('shop', hash));
  t.not(idOf('shop', uidOf(WEB)), podId('shop', uidOf(WEB)));
});

void t.test('running connections are kept only for ClusterIPs whose backends are judged again', async (t) => {
  const ports = [{ port: 80 }];
  const services = ['inside', 'leaving'].map((name, i) =>
    serviceObject('shop', name, {
      clusterIPs: [`10.96.0.${i + 1}`],
      ports: [{ port: 80, nodePort: 30_000 + i }],
    }),
  );
  const slices = [
    sliceObject('shop', 'inside', ports, DB.ips),
    sliceObject('shop', 'leaving', ports, [...DB.ips, '192.0.2.9']),
  ];
  const rulesOf = ({ pods }: Compilation): CompiledRules =>
    (pods.get(uidOf(WEB)) as { rules: CompiledRules }).rules;
  const result = compiled(
    { egress: [{ to: [DB_PEER, { ipBlock: { cidr: '192.0.2.9/32' } }] }] },
    { services, slices },
  );
  const membersOf = ({ peer }: PolicyRule): unknown => 'set' in peer && result.sets.get(peer.set)?.members;
  const { egress, running } = rulesOf(result);
  const hairpins = (egress as PolicyRule[]).filter(({ isHairpin }) => isHairpin === true);
  t.strictSame(hairpins.map(membersOf), [[{ prefix: '10.96.0.1' }]]);
  t.strictSame(membersOf(running!), [
    { prefix: '0.0.0.0/0' },
    { prefix: '10.96.0.2', isException: true },
    { prefix: '::/0' },
  ]);
  t.equal(
    rulesOf(compiled({ policyTypes: ['Egress'] }, { services, slices })).running,
    undefined,
    'a pod that may reach nothing keeps nothing',
  );
});

void t.test('an address that two pods report opens no NodePort', async (t) => {
  const more = {
    services: [
      serviceObject('shop', 's', { clusterIPs: ['10.96.0.1'], ports: [{ port: 80, nodePort: 30_000 }] }),
    ],
    slices: [sliceObject('shop', 's', [{ port: 80 }], DB.ips)],
  };
  const passes = (pods: TestPod[]): boolean => {
    const result = compiled({ egress: [{ to: [DB_PEER] }] }, { ...more, pods: pods.map(podObject) });
    return verdictOf(result, WEB, 'out', { ip: NODE_IPS[1]! }, 'TCP', 30_000) !== undefined;
  };
  t.ok(passes([WEB, DB]));
  t.notOk(passes([WEB, { ...WEB, name: 'successor', ips: DB.ips }, DB]));
});

void t.test('a pod may have 256 rows, and a long list of blocks takes one', async (t) => {
  const withPorts = (count: number): PolicySpec => ({
    ingress: [{ ports: range(count, (i) => ({ port: i + 1 })) }],
  });
  t.ok(verdictOf(compiled(withPorts(256)), WEB, 'in', AT_DB, 'TCP', 256));
  t.strictSame(compiled(withPorts(257)).pods.get(uidOf(WEB)), { neededRows: 257, policies: ['shop/p'] });
  t.equal(compiled(withPorts(257)).sets.size, 0);
  const from = range(1_000, (i) => ({ ipBlock: { cidr: `172.16.${i >> 8}.${i & 255}/32` } }));
  t.ok(verdictOf(compiled({ ingress: [{ from }] }), WEB, 'in', { ip: '172.16.3.231' }, 'TCP', 1));
});

void t.test('any number of Services leaves the pod open, and its ClusterIPs reachable', async (t) => {
  const clusterIp = (i: number): string => `10.96.${i >> 8}.${i & 255}`;
  const services = range(600, (i) =>
    serviceObject('shop', `s${i}`, {
      clusterIPs: [clusterIp(i)],
      ports: [{ port: 1_000 + i, nodePort: 30_000 + i }],
    }),
  );
  const slices = range(600, (i) => sliceObject('shop', `s${i}`, [{ port: 80 }], i === 7 ? WEB.ips : DB.ips));
  const ingress = [{ ports: range(255, (i) => ({ port: i + 1 })) }];
  const result = compiled({ ingress, egress: [{ to: [DB_PEER] }] }, { services, slices });
  const blocked = range(600, (i) => i).filter(
    (i) => verdictOf(result, WEB, 'out', { ip: clusterIp(i) }, 'TCP', 1_000 + i) === undefined,
  );
  t.strictSame(blocked, [7]);
  const pod = result.pods.get(uidOf(WEB))!;
  t.equal('rules' in pod && pod.rules.ingress.length + pod.rules.egress.length, PORT_RULES_MAX);
  t.match(pod, { omittedRows: 1 + 599 - 255 }, 'the NodePorts that do not fit are counted');
});
