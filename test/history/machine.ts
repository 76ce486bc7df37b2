/** The part of a simulated host that outlives its daemon, and a data path that records ports and sets. */
import type { OpenedTap, TapSpec } from '../../agent/datapath/dataplane/dataplane.ts';
import type { PortPolicy, SetMember } from '../../proto/policy/rows.ts';
import { Disk } from './disk.ts';

export interface Interface {
  /** The container's network namespace. Undefined while the interface is on the host. */
  netns?: string;
  /** Undefined while no daemon forwards the interface's frames. */
  port?: number | undefined;
  policy?: PortPolicy | undefined;
}

export class Machine {
  clockErrorMs = 0;
  boots = 0;
  readonly disk: Disk;
  readonly namespaces = new Set<string>();
  /** By the name of the TAP. */
  readonly interfaces = new Map<string, Interface>();
  /** The address sets of the running daemon, by their key. */
  readonly sets = new Map<string, readonly SetMember[]>();
  /** Called when a port has a new policy, however briefly. */
  onPolicy = (): void => {};

  constructor(stateDir: string) {
    this.disk = new Disk(stateDir);
  }

  interfaceIn(netns: string): Interface | undefined {
    return [...this.interfaces.values()].find((each) => each.netns === netns);
  }

  reboot(): void {
    this.boots++;
    this.namespaces.clear();
    this.interfaces.clear();
  }

  /** Returns a function that undoes all later changes of the disk and the interfaces. */
  snapshot(): () => void {
    const restoreDisk = this.disk.snapshot();
    const interfaces = structuredClone(this.interfaces);
    const { onPolicy } = this;
    this.onPolicy = () => {};

    return () => {
      restoreDisk();
      this.interfaces.clear();
      for (const [name, each] of interfaces) this.interfaces.set(name, each);
      this.onPolicy = onPolicy;
    };
  }
}

/** Stands for a part that the histories do not judge. Each of its members and calls returns it again. */
export const inert: never = new Proxy(function () {}, {
  get(_, key) {
    if (key === Symbol.iterator) return () => [].values();
    return ['then', 'routes', 'findings', 'limits', 'limitCounters'].includes(String(key))
      ? undefined
      : inert;
  },
  apply: () => inert,
  construct: () => inert,
}) as never;

/** The members that `parts` lacks are inert. */
export function partly(parts: object): never {
  return Object.setPrototypeOf(parts, inert) as never;
}

export function dataplaneOf(machine: Machine): never {
  const taps = new Map<number, OpenedTap>();
  const setPort = (port: number, policy: PortPolicy | undefined): void => {
    Object.assign(machine.interfaces.get(taps.get(port)!.name)!, { port, policy });
    machine.onPolicy();
  };
  machine.sets.clear();
  const setMembers = (key: string, members: readonly SetMember[]): void =>
    void machine.sets.set(key, members);
  return partly({
    limits: { ports: 256, networks: 64, bindingIps: 4 },
    taps,
    hostLink: partly({ network: 63 }),
    policy: partly({ setPort, setMembers, applied: async () => {}, problems: () => [] }),
    openPort({ name, port, mtu, policy, netns }: TapSpec) {
      const existed = machine.interfaces.has(name);
      if (!existed && netns !== undefined) throw new Error(`${netns} has no interface ${name}`);
      if (!existed) machine.interfaces.set(name, {});
      taps.set(port, { name, mtu, offload: true, udpOffload: true, existed });
      setPort(port, policy);
      return taps.get(port);
    },
    async closePort(port: number, removesTap: boolean) {
      const { name } = taps.get(port)!;
      machine.interfaces.get(name)!.port = undefined;
      if (removesTap) machine.interfaces.delete(name);
      taps.delete(port);
    },
    fdb: () => [],
    settledFdb: () => undefined,
  });
}
