/**
 * The audit finds nothing to correct while pods with reused MACs come and go (seeded). The reconciler, the
 * rings and the cores are real. The test decides when a core runs its commands, when the main thread reads
 * events, and when records arrive.
 */
import * as fc from 'fast-check';
import t from 'tap';
import { ControlBlock } from '../../agent/datapath/dataplane/shared/control-block.ts';
import { CommandEncoder, CommandRing } from '../../agent/datapath/dataplane/supervisor/commands.ts';
import { readFdb } from '../../agent/datapath/dataplane/supervisor/core-reader.ts';
import type { Dataplane, DataplaneEvent, TableChange } from '../../agent/datapath/dataplane/dataplane.ts';
import { EventRing } from '../../agent/datapath/dataplane/supervisor/events.ts';
import { Learning } from '../../agent/datapath/dataplane/supervisor/learning.ts';
import type { Ports } from '../../agent/datapath/dataplane/supervisor/ports.ts';
import type { PacketThread } from '../../agent/datapath/dataplane/supervisor/thread-handle.ts';
import { PacketThreads } from '../../agent/datapath/dataplane/supervisor/packet-threads.ts';
import { Reconciler } from '../../agent/datapath/forwarding/reconciler.ts';
import { monotonicMs } from '../../agent/platform/base/clock.ts';
import { Signal } from '../../agent/platform/base/signal.ts';
import { Lag } from '../../proto/lag.ts';
import { SeededRng } from '../../proto/rng.ts';
import { TABLE } from '../../proto/state/interface.ts';
import { State } from '../../proto/state/replica/state.ts';
import { encodeEndpoint } from '../../proto/state/values/endpoint.ts';
import { encodeInterest, interestKey } from '../../proto/state/values/interest.ts';
import { macKey, macText } from '../../proto/state/values/mac.ts';
import { encodeVtep, vtepKey } from '../../proto/state/values/vtep.ts';
import { recordingLog } from '../agent/recording-log.ts';
import { must } from '../model/bytes.ts';
import { BROADCAST, ethernet, pattern, vnet } from '../model/frame.ts';
import { Harness } from '../model/harness.ts';
import { fakeSigner, fakeVerifier } from '../proto/state/fake-identity.ts';
import { testSeed } from '../seed.ts';
import { IS_SOAK } from '../soak.ts';

const VNI = 42;
const LOCAL_ETHERTYPE = 0x88b5;
const macOf = (pod: number): number => 0x02_42_0a_2a_00_02 + pod;
const ipsOf = (pod: number): string[] => [`10.42.0.${2 + pod}`];

function stateOf(node: string, other: string): State {
  const env = {
    rng: new SeededRng(1),
    lag: new Lag(),
    wall: () => 1_000,
    signer: fakeSigner(node),
    verifier: fakeVerifier,
  };
  const state = new State({ node, epoch: 1n }, env);
  state.handleMemberAlive(0, other, 1n);
  state.put(0, 0, TABLE.interest, interestKey(VNI), encodeInterest());
  return state;
}

/** A data path whose packet threads are simulated. The port of a pod has the pod's number. */
async function openPath(count: number) {
  const cores = Array.from({ length: count }, () => new Harness('debug'));
  const threads = cores.map(({ core }) => {
    const commands = new CommandRing(core, () => {});
    return { core, commands, events: new EventRing(core), control: ControlBlock.create() } as PacketThread;
  });
  const group = new PacketThreads({
    count,
    start: async (slot) => threads[slot]!,
    rows: () => [],
    onReplaced: () => {},
    onFailure: () => {},
    log: recordingLog().log,
  });
  await group.start();
  const encoder = new CommandEncoder(cores[0]!.core.constants);
  const events = new Signal<DataplaneEvent>();
  const openPorts = new Set<number>();
  const learning = new Learning({
    ports: { isIn: (port: number) => openPorts.has(port) } as unknown as Ports,
    encoder,
    threads: () => threads,
    rows: () => group.settledFdb(),
    emit: (event) => events.emit(event),
  });
  const dataplane = {
    events,
    settledFdb: () => group.settledFdb(),
    forgetMac: (network: number, mac: number) => learning.forget(network, mac),
    apply(changes: readonly TableChange[]): void {
      for (const change of changes) learning.follow(change);
      group.broadcast(changes.map((change) => encoder.change(change)));
    },
  } as unknown as Dataplane;
  return { cores, threads, group, encoder, openPorts, learning, dataplane };
}

/** Returns the steps that the property chooses from. Each takes a small number, such as that of a pod. */
async function openHost(count: number) {
  const { cores, threads, group, encoder, openPorts, learning, dataplane } = await openPath(count);
  const [here, there] = [stateOf('here', 'there'), stateOf('there', 'here')];
  const { log, lines } = recordingLog();
  const networks = [{ network: 0, vni: VNI, suppress: true, encrypted: false }];
  const options = { self: 'here', networks, staticPeers: [], maxPayload: 1_472, log };
  const reconciler = new Reconciler(options, here, dataplane);
  // The reconciler writes by the real clock, which must stay behind so that it has no influence.
  let now = Math.ceil(monotonicMs()) + 3_600_000;
  let mobility = 0;
  const steps = {
    start(pod: number): void {
      const spec = {
        port: pod,
        network: 0,
        name: '',
        mtu: 1_450,
        macQuota: 16,
        persist: false,
        reflect: false,
      };
      openPorts.add(pod);
      group.broadcast([encoder.port(spec, { mtu: 0, offload: true, udpOffload: true })]);
      reconciler.announce(VNI, macOf(pod), { ips: ipsOf(pod), name: '' });
    },
    stop(pod: number): void {
      reconciler.withdraw(VNI, macOf(pod));
      openPorts.delete(pod);
      group.broadcast([encoder.portGone(pod)]);
      learning.portGone(0, pod);
    },
    forget: (pod: number) => reconciler.remove(0, macOf(pod)),
    send(pod: number): void {
      const frame = ethernet(BROADCAST, macText(macOf(pod)), LOCAL_ETHERTYPE, pattern(46));
      cores[pod % count]!.tap(pod, vnet(), frame);
    },
    age: (slot: number) => cores[slot % count]!.pass(400_000, 400_000),
    startThere(pod: number): void {
      const value = encodeEndpoint({ mobility: mobility++, ips: ipsOf(pod), flags: 0, name: '' });
      there.put(now, VNI, TABLE.endpoint, macKey(macOf(pod)), value);
    },
    stopThere: (pod: number) => there.delete(now, VNI, TABLE.endpoint, macKey(macOf(pod))),
    moveThere: (to: number) =>
      there.put(now, 0, TABLE.vtep, vtepKey('there'), encodeVtep({ ip: `192.0.2.${2 + to}`, port: 4789 })),
    gossip(): void {
      for (let round = 0; round < 10; round++) {
        const [from, to, name] = round % 2 === 0 ? [here, there, 'here'] : [there, here, 'there'];
        from.handleDeadline((now += 50));
        for (let out = from.pollTransmit(); out !== undefined; out = from.pollTransmit())
          to.handleMessage(now, name, out.bytes);
      }
    },
    readRecords(): void {
      for (let change = here.pollChange(); change !== undefined; change = here.pollChange())
        reconciler.handleChanges([change]);
    },
    runCommand: (slot: number) => cores[slot % count]!.core.exports.runCommands(1),
    runCommands: () => cores.forEach(({ core }) => core.exports.runCommands(10_000)),
    readEvents(slot: number): void {
      const thread = threads[slot % count]!;
      for (const event of thread.events.drain())
        if ((event.type === 'mac-learned' || event.type === 'mac-expired') && openPorts.has(event.port))
          learning.take(event, thread);
    },
    loseEvents(slot: number): void {
      threads[slot % count]!.events.drain();
      learning.compare();
    },
  };
  /** Runs the audit, and checks each core that has no command left. Returns the number of checked rows. */
  const check = (): number => {
    reconciler.audit();
    must(reconciler.repairs === 0, JSON.stringify(lines.at(-1)));
    const wanted = [...reconciler.view.wanted()].filter((row) => row.op === 'fdb-put');
    const idle = threads.filter(({ commands }) => commands.hasTaken(commands.last));
    for (const rows of idle.map(({ core }) => readFdb(core)))
      for (const { mac, peer } of wanted)
        must(
          rows.some((row) => row.mac === mac && (row.local || row.destination === peer)),
          'a core has lost the row of a remote MAC',
        );
    return idle.length * wanted.length;
  };
  const close = (): void => {
    reconciler.close();
    learning.stop();
  };
  steps.moveThere(0);
  return { steps, check, close, cores };
}

for (const count of [1, 2]) {
  void t.test(`the audit corrects nothing under pod churn with --workers ${count}`, async (sub) => {
    let [checkedRows, moves] = [0, 0];
    const choices = fc.array(fc.tuple(fc.nat(), fc.nat(1)), { minLength: 1_000, maxLength: 1_000 });
    const property = fc.asyncProperty(fc.noBias(choices), async (chosen) => {
      const { steps, check, close, cores } = await openHost(count);
      const all = Object.values(steps);
      try {
        for (const [step, argument] of chosen) {
          all[step % all.length]!(argument);
          checkedRows += check();
        }
        moves += cores[0]!.counter('macs-moved');
      } finally {
        close();
      }
    });
    const numRuns = IS_SOAK ? 150 : 6;
    await fc.assert(property, { seed: testSeed(), numRuns, endOnFailure: true, includeErrorInReport: true });
    sub.ok(checkedRows > 1_000, `${checkedRows} remote rows were checked`);
    sub.ok(moves > 0, `a local pod took over a remote row ${moves} times`);
  });
}
