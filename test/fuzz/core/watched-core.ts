/** A harness whose core is instrumented, and which can return to an earlier state. */
import type { CoreExports } from '../../../agent/datapath/dataplane/shared/core-exports.ts';
import { Harness } from '../../model/harness.ts';
import { Branches } from './branches.ts';
import { VARIABLE_PREFIX, instrumentCore } from './instrument.ts';
import type { Build, Hooks } from './instrument.ts';
import { Journal } from './journal.ts';
import { Regions } from './regions.ts';
import type { Range } from './regions.ts';

type Command = NonNullable<Parameters<Harness['command']>[1]>;

/** What the commands have said, so that the checks need not trust the core's tables. */
interface Facts {
  readonly networks: Map<number, { readonly vni: number; readonly isEncrypted: boolean }>;
  readonly networkOfPort: Map<number, number>;
}

const HASH_SEED = 0.25;

export class WatchedCore extends Harness {
  readonly branches: Branches;
  readonly journal = new Journal(this.core.bytes);
  readonly #regions = new Regions();
  readonly #variables: readonly WebAssembly.Global[];
  #isHandlingPackets = false;
  #facts: Facts = { networks: new Map(), networkOfPort: new Map() };
  #kept = { values: [] as unknown[], facts: this.#facts };

  constructor(build: Build) {
    super(build);
    const { module, branches } = instrumentCore(build);
    this.branches = new Branches(branches);
    const hooks: Hooks = { branch: this.branches.count, write: this.#beforeWrite };
    const imports = { env: { memory: this.core.memory }, hooks: { ...hooks } };
    const { exports } = new WebAssembly.Instance(module, imports);

    this.#variables = Object.entries(exports)
      .filter(([name]) => name.startsWith(VARIABLE_PREFIX))
      .map(([, variable]) => variable as WebAssembly.Global);
    Object.assign(this.core, { exports: exports as unknown as CoreExports });
    this.core.exports.init(0, HASH_SEED);
  }

  readonly #beforeWrite = (at: number, bytes: number): void => {
    if (this.#isHandlingPackets) this.#regions.check(at >>> 0, bytes >>> 0);
    this.journal.save(at, bytes);
  };

  /** Makes the present state the one that `rewind` returns to. */
  keep(): void {
    this.journal.keep();
    this.#kept = { values: this.#variables.map(({ value }) => value), facts: this.#facts };
  }

  rewind(): void {
    const { values, facts } = this.#kept;
    this.journal.undo();
    for (const [index, variable] of this.#variables.entries()) variable.value = values[index];
    this.#facts = { networks: new Map(facts.networks), networkOfPort: new Map(facts.networkOfPort) };

    // The main thread's ends of the rings are among the scalars.
    this.journal.save(0, this.constant('COUNTER_BASE'));
  }

  /** While `handle` runs, the core may write only these buffers and the writable regions. */
  guarded<Result>(buffers: readonly Range[], handle: () => Result): Result {
    this.#regions.buffers = buffers;
    this.#isHandlingPackets = true;
    try {
      return handle();
    } finally {
      this.#isHandlingPackets = false;
    }
  }

  override command(op: string, command: Command = {}): boolean {
    if (!super.command(op, command)) return false;

    const { a = 0, b = 0, flags = 0 } = command;
    const { networks, networkOfPort } = this.#facts;
    const isEncrypted = (flags & this.constant('NETWORK_ENCRYPTED')) !== 0;
    if (op === 'NETWORK_PUT') networks.set(a, { vni: b, isEncrypted });
    if (op === 'NETWORK_DEL') networks.delete(a);
    if (op === 'PORT_PUT') networkOfPort.set(a, b);
    return true;
  }

  isEncryptedPort(port: number): boolean {
    const { networks, networkOfPort } = this.#facts;
    return networks.get(networkOfPort.get(port) ?? -1)?.isEncrypted ?? false;
  }

  isEncryptedVni(vni: number): boolean {
    return [...this.#facts.networks.values()].some((network) => network.isEncrypted && network.vni === vni);
  }
}
