/**
 * Lists everything that a simulated daemon does not run itself: clocks, randomness, sockets, the kernel, the
 * ciphers, and the features that only move packets. All other code is real, and so are the signatures and
 * the files of the state directory.
 */
import type { Endpoint } from '../../agent/overlay/endpoints/endpoint.ts';
import { signerOf, verifier } from '../../agent/platform/crypto/ed25519.ts';
import { below } from '../../proto/rng.ts';
import { cheapAead } from '../sim/cheap-aead.ts';
import { cheapIdentity } from '../sim/cheap-identity.ts';
import { BACKGROUND_CALLS, BLOCKING_CALLS } from './file-system.ts';
import { inert, partly } from './machine.ts';
import { Timeout, current } from './process.ts';
import type { Process } from './process.ts';
import { openGossipTransport } from './transport.ts';

type Work = (...values: unknown[]) => void;

const clear = (timer: Timeout | undefined): void => timer?.close();

function repeat(work: Work, ms: number): Timeout {
  const timer = new Timeout(() => {
    timer.refresh();
    work();
  }, ms);
  return timer;
}

export const GLOBALS = {
  setTimeout: (work: Work, ms = 0, ...values: unknown[]) =>
    new Timeout(() => work(...values), Math.max(1, ms)),
  setImmediate: (work: Work, ...values: unknown[]) => new Timeout(() => work(...values), 0),
  setInterval: repeat,
  clearTimeout: clear,
  clearImmediate: clear,
  clearInterval: clear,
};

interface Periodic {
  readonly seconds: number;
  readonly work: Work;
}

const periodic = new WeakMap<Process, Set<Periodic>>();

/** Like the real function, but with a timer for each process. */
function everySeconds(seconds: number, work: Work): () => void {
  const tasks = periodic.get(current) ?? startBeat(current);
  const task = { seconds, work };
  tasks.add(task);
  return () => void tasks.delete(task);
}

function startBeat(owner: Process): Set<Periodic> {
  const tasks = new Set<Periodic>();
  periodic.set(owner, tasks);

  let beats = 0;
  repeat(() => {
    beats++;
    for (const { seconds, work } of tasks) if (beats % seconds === 0) work();
  }, 1_000);
  return tasks;
}

function randomBytes(length: number): Buffer {
  const bytes = Buffer.alloc(length);
  current.rng.fill(bytes);
  return bytes;
}

function refuse(what: string): () => never {
  return () => {
    throw new Error(`a simulated daemon has called ${what}; add the caller to test/history/substitutes.ts`);
  };
}

/** All hosts verify the same signatures, and do so again after each start. */
const verdicts = new Map<string, boolean>();

function verify(publicKey: Uint8Array, bytes: Uint8Array, signature: Uint8Array): boolean {
  if (verdicts.size > 10_000) verdicts.clear();
  const key = `${publicKey.length} ${signature.length} ${Buffer.concat([publicKey, signature, bytes]).toString('latin1')}`;
  return verdicts.getOrInsertComputed(key, () => verifier.verify(publicKey, bytes, signature));
}

class NoNamespace extends Error {}

class Namespaces {
  async with<T>(path: string, use: (interfaces: never) => T): Promise<T> {
    if (!current.machine.namespaces.has(path)) throw new NoNamespace(path);
    return use(partly({ path }));
  }

  close(): void {}
}

const interfaceOf = ({ link }: Endpoint) => current.machine.interfaces.get((link as { tap: string }).tap);
const identityOf = (path: string): string => (current.machine.namespaces.has(path) ? path : '');
const nothing = (): undefined => undefined;

/** The exports to replace, by built-in module or by path below agent/. */
export const MODULES: Record<string, Record<string, unknown>> = {
  'node:child_process': { spawn: refuse('spawn'), execFile: refuse('execFile') },
  'node:crypto': { randomBytes, randomInt: (bound: number) => below(current.rng, bound) },
  'node:dgram': { createSocket: refuse('createSocket') },
  'node:fs': BLOCKING_CALLS,
  'node:fs/promises': BACKGROUND_CALLS,
  'node:net': { connect: refuse('connect'), createServer: refuse('createServer') },
  'node:timers/promises': {
    setTimeout: (ms: number) => new Promise((resolve) => GLOBALS.setTimeout(resolve, ms)),
    setImmediate: () => new Promise((resolve) => GLOBALS.setImmediate(resolve)),
  },
  'platform/base/beat': { everySeconds },
  'platform/base/boot-id': { bootId: () => `boot ${current.machine.boots}` },
  'platform/base/clock': { monotonicMs: () => current.monotonicMs(), wallMs: () => current.wallMs() },
  'platform/base/entropy': { systemRng: () => current.rng },
  'platform/config/underlay': { thisMachine: { addresses: () => [], mtu: async () => undefined } },
  'platform/crypto/aes-gcm': { aesGcm: cheapAead },
  'platform/crypto/ed25519': { newSeed: () => randomBytes(32), verifier: { ...verifier, verify } },
  'platform/crypto/tunnel-crypto': {
    tunnelCrypto: cheapIdentity('').crypto,
    tunnelKeyOfIdentity: (publicKey: Uint8Array) => publicKey,
    tunnelKeysOfIdentity(seed: Uint8Array) {
      const { publicKey } = signerOf(seed);
      return { publicKey, secretKey: publicKey.slice() };
    },
  },
  'platform/io/tap/endpoint-veth': { findHostEnd: nothing },
  'platform/io/ffi': { koffi: partly({ load: () => ({ func: refuse }) }) },
  'platform/io/sockets/foreign-listeners': {
    ForeignListeners: function () {
      return { list: () => [] };
    },
  },
  'platform/io/ifreq': {
    interfaceIndex: nothing,
    interfaceMac: () => `02:${randomBytes(5).toString('hex').match(/../g)!.join(':')}`,
  },
  'platform/io/netlink/netlink-monitor': { monitorNetlink: inert },
  'platform/io/netns': { namespaceExists: (path: string) => current.machine.namespaces.has(path) },
  'platform/io/netlink/rtnetlink': {
    rtnetlink: partly({ localIps: () => [], localCidrs: () => [], addresses: () => [] }),
  },
  'platform/io/netlink/source-route': { removeSourceRules: nothing },
  'platform/io/tap/tap': { removeLeftoverTap: async (tap: string) => current.machine.interfaces.delete(tap) },
  'platform/store/checks': { checkStateDir: () => [] },
  'platform/store/directory-lock': { lockDirectory: () => nothing },
  'cluster/gossip/member-query': { membersAt: nothing },
  'cluster/gossip/transport': { openGossipTransport },
  'cluster/peers/links': {
    PeerLinks: function () {
      return partly({ paths: { mtusOf: () => [] } });
    },
  },
  'cluster/underlay/home-router': { HomeRouter: inert },
  'cluster/underlay/nat': { NatFeature: inert },
  'cluster/underlay/open-host-address': { openHostAddress: inert },
  'cluster/underlay/own-address-port': { ownAddressPort: () => ({ otherIps: () => [], check: nothing }) },
  'cluster/underlay/path-guard': { PathGuard: inert },
  'overlay/endpoints/container-checks': { checkContainers: () => [] },
  'overlay/endpoints/container-end': {
    findInterface: (_: unknown, endpoint: Endpoint) => interfaceOf(endpoint),
    isInterfaceLost: (_: unknown, endpoint: Endpoint) => interfaceOf(endpoint) === undefined,
  },
  'overlay/endpoints/probe-tuning': { ProbeTuning: inert },
  'overlay/gateway/feature': {
    GatewayFeature: function () {
      return partly({ networks: () => [] });
    },
  },
  'overlay/gateway/foreign/own-ports': { ownPortFindings: () => [] },
  'overlay/gateway/isolation/feature': { IsolationFeature: inert },
  'overlay/gateway/neighbour-limits': { NeighbourLimitsFeature: inert },
  'overlay/gateway/source-routing': { SourceRouting: inert },
  'overlay/names/feature': { NamesFeature: inert },
  'overlay/networks/checks/learnt-routes': { checkLearntRoutes: () => [] },
  'overlay/networks/subnets/local-routes': { localRoutes: () => [], hostLinkRoutes: () => [] },
  'overlay/networks/local/networkd': {
    Networkd: function () {
      return { findings: () => [], close: nothing };
    },
  },
  'overlay/networks/subnets/remote-addresses': { remoteAddresses: () => [] },
  'overlay/ports/mesh-targets': { hasMeshRoute: () => false },
  'overlay/ports/proxy/proxy-thread': {
    ProxyThread: function () {
      return partly({
        slots: { refused: 0 },
        listen: async (_: string, { port }: { port: number }) => ({
          port,
          isOpen: () => true,
          close: nothing,
        }),
      });
    },
  },
  'runtimes/attachments/container-interface': {
    checkNameIsFree: nothing,
    bringLoopbackUp: nothing,
    configureInterface({ path }: { path: string }, endpoint: Endpoint) {
      interfaceOf(endpoint)!.netns = path;
      current.machine.onPolicy();
    },
  },
  'runtimes/attachments/namespaces': {
    Namespaces,
    isUnusable: (error: unknown) => error instanceof NoNamespace,
    namespaceIdentity: identityOf,
    fileIdentity: identityOf,
  },
  'runtimes/docker/docker': { openDocker: () => ({ stopped: async () => [] }) },
  'runtimes/plugins/feature': { PluginsFeature: inert },
  'runtimes/podman/bridge-names': { BridgeNames: inert },
  'runtimes/podman/health-watcher': {
    HealthWatcher: function () {
      return partly({ stopped: async () => [] });
    },
  },
  'overlay/endpoints/tap-recovery': { TapRecovery: inert },
  'run/clones/origin-file': { machineOf: () => ({}) },
};
