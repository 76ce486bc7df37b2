/** A cluster of simulated daemons that is just large enough for rounded interest records. */
import type { Test } from 'tap';
import { clusterApi } from '../../agent/cluster/enrolment/api.ts';
import { networksApi } from '../../agent/overlay/networks/commands/api.ts';
import type { NetworkUse } from '../../agent/overlay/networks/schemas.ts';
import type { Host } from './host.ts';
import { Operator } from './operator.ts';
import type { Program } from './program.ts';
import { join } from './steps.ts';

export class LargeCluster {
  readonly user: Operator;
  #token = '';

  constructor(test: Test) {
    this.user = new Operator(test);
  }

  /** Returns the first host, which has created the network `red`. */
  async found(): Promise<Host> {
    const { user } = this;
    const first = await user.add('a');
    this.#token = (
      await user.ask(first, clusterApi.invite, { reusable: true, admin: true, ttlSeconds: 86_400 })
    ).token;
    await user.ask(first, networksApi.create, { name: 'red', subnets: ['10.60.0.0/16'] });
    return first;
  }

  async add(name: string, program?: Program): Promise<Host> {
    const host = this.user.machine(name);
    host.program = program ?? host.program;
    await join(this.user.world, host, this.#token);
    return host;
  }

  async growTo(size: number): Promise<void> {
    const { hosts } = this.user.world;
    while (hosts.length < size) await this.add(`n${hosts.length + 1}`);
    await this.user.wait(5);
  }

  /** The uses that `networks inspect red` shows on this host. */
  async usesOn(host: Host): Promise<NetworkUse[] | undefined> {
    return (await this.user.ask(host, networksApi.show, undefined, 'red')).uses;
  }
}
