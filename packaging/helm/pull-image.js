/**
 * Puts the image IMAGE on each Node that runs overlayd, and fails if a Node cannot get or run it. The Job of
 * templates/pull-image.yaml runs this before an upgrade.
 *
 * The script adds an ephemeral container with that image to each of overlayd's pods. Unlike a second pod,
 * such a container needs no room on the Node. The script may run in the image of the previous release, so it
 * imports only Node.js.
 */
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { request } from 'node:https';
import { text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';

/**
 * @typedef {{ reason?: string, message?: string, exitCode?: number }} State
 * @typedef {{ name: string, state: { waiting?: State, terminated?: State } }} ContainerStatus
 * @typedef {{ name: string, image: string }} Container
 * @typedef {{ type: string, status: string }} Condition
 * @typedef {object} Pod
 * @property {{ name: string, deletionTimestamp?: string }} metadata
 * @property {{ nodeName: string, containers: Container[], ephemeralContainers?: Container[] }} spec
 * @property {{ conditions?: Condition[], ephemeralContainerStatuses?: ContainerStatus[] }} status
 */

const { IMAGE, PULL_POLICY, KUBERNETES_SERVICE_HOST, KUBERNETES_SERVICE_PORT } = process.env;
const ACCOUNT = '/var/run/secrets/kubernetes.io/serviceaccount';
const PODS = '/api/v1/namespaces/kube-system/pods';
/** An ephemeral container can be neither removed nor restarted, so each attempt has its own. */
const CONTAINER = `pull-${Date.now().toString(36)}`;
const POLL_MS = 2_000;
const REQUEST_MS = 60_000;
/** In this time, the kubelet tries a failed pull three times. */
const RETRY_FOR_MS = 45_000;
/** The reasons of a waiting container that the kubelet's further attempts do not change. */
const FINAL_REASONS = new Set(['ErrImageNeverPull', 'InvalidImageName']);

/** @type {Map<string, number>} The time at which each pod's container first had a problem. */
const failingSinceMs = new Map();

/**
 * Sends a GET request, or a PATCH request with `patch`. Returns undefined if the object is gone.
 *
 * @param {string} path
 * @param {object} [patch]
 * @returns {Promise<{ items: Pod[] } | undefined>}
 */
async function askApiServer(path, patch) {
  const sent = request({
    host: KUBERNETES_SERVICE_HOST?.replace(/^\[(.*)\]$/, '$1'),
    port: KUBERNETES_SERVICE_PORT,
    path,
    method: patch === undefined ? 'GET' : 'PATCH',
    headers: {
      authorization: `Bearer ${readFileSync(`${ACCOUNT}/token`, 'utf8').trim()}`,
      'content-type': 'application/strategic-merge-patch+json',
    },
    ca: readFileSync(`${ACCOUNT}/ca.crt`),
    allowPartialTrustChain: true,
    signal: AbortSignal.timeout(REQUEST_MS),
  });
  const [response] = await once(sent.end(JSON.stringify(patch)), 'response');
  const body = await text(response);
  if (response.statusCode === 200) return JSON.parse(body);
  if (response.statusCode === 404 && patch !== undefined && body.includes('not found')) return undefined;
  throw new Error(`the API server has refused a request for ${path}: ${body.trim()}`);
}

/**
 * A pod that is not ready does not count. Its Node may be down, and a rollout replaces it at once anyway.
 *
 * @param {Pod} pod
 */
function needsImage({ metadata, spec, status }) {
  const isReady = status.conditions?.some((each) => each.type === 'Ready' && each.status === 'True');
  const hasImage = spec.containers[0]?.image === IMAGE && PULL_POLICY !== 'Always';
  return isReady === true && metadata.deletionTimestamp === undefined && !hasImage;
}

/** @param {Pod} pod */
async function startPull({ metadata, spec }) {
  if (spec.ephemeralContainers?.some(({ name }) => name === CONTAINER)) return;

  const container = {
    name: CONTAINER,
    image: IMAGE,
    imagePullPolicy: PULL_POLICY,
    command: ['node', '--version'],
  };
  const patch = { spec: { ephemeralContainers: [container] } };
  await askApiServer(`${PODS}/${metadata.name}/ephemeralcontainers`, patch);
}

/**
 * @param {Pod} pod
 * @returns {ContainerStatus['state']}
 */
function stateOf({ status }) {
  return status.ephemeralContainerStatuses?.find(({ name }) => name === CONTAINER)?.state ?? {};
}

/**
 * Returns why the pod's Node has no working image, or undefined while it may still get one.
 *
 * @param {Pod} pod
 * @returns {string | undefined}
 */
function failureOf(pod) {
  const { waiting, terminated } = stateOf(pod);
  const { reason = '', message = '' } = terminated ?? waiting ?? {};
  const failure = `Node ${pod.spec.nodeName}: ${reason} ${message}`.trim();
  if (terminated !== undefined || FINAL_REASONS.has(reason)) return failure;
  if (!/Err|BackOff|Unavailable/.test(reason)) return undefined;

  const sinceMs = failingSinceMs.getOrInsert(pod.metadata.name, performance.now());
  return performance.now() - sinceMs > RETRY_FOR_MS ? failure : undefined;
}

/** Returns the failures, which are empty if all Nodes have the image. */
async function pullOnAllNodes() {
  let reported = '';
  for (; ; await sleep(POLL_MS)) {
    const list = await askApiServer(`${PODS}?labelSelector=app%3Doverlayd`);
    const left = (list?.items ?? []).filter(
      (pod) => needsImage(pod) && stateOf(pod).terminated?.exitCode !== 0,
    );
    const failures = left.flatMap((pod) => failureOf(pod) ?? []);
    if (left.length === 0 || failures.length > 0) return failures;

    const nodes = left.map(({ spec }) => spec.nodeName).join(', ');
    if (nodes !== reported) console.log(`Waiting for ${IMAGE} on ${nodes}.`);
    reported = nodes;
    for (const pod of left) await startPull(pod);
  }
}

const FIX =
  PULL_POLICY === 'Never'
    ? 'Import the image on each Node, and repeat the upgrade.'
    : 'Correct the image, and repeat the upgrade. If it needs new imagePullSecrets, first upgrade with those and the old image.';

const problems = await pullOnAllNodes().then(
  (failures) => (failures.length === 0 ? [] : [...failures, FIX]),
  (error) => [error.message, 'Repeat the upgrade. To skip this step, add "--set image.pullFirst=false".'],
);
if (problems.length > 0) {
  console.error([`Not all Nodes have ${IMAGE}, so the upgrade has stopped no pod.`, ...problems].join('\n'));
  process.exitCode = 1;
}
