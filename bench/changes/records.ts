/**
 * The records of the simulated members. Their containers are on one network that the founder has created.
 * Like the daemon, they are also attached to the network of the default configuration.
 */
import { wallMs } from '../../agent/platform/base/clock.ts';
import { configuredId } from '../../proto/networks/resolve.ts';
import { TABLE } from '../../proto/state/interface.ts';
import { Hlc } from '../../proto/state/records/hlc.ts';
import { encodeEndpoint } from '../../proto/state/values/endpoint.ts';
import { encodeInterest, interestKey } from '../../proto/state/values/interest.ts';
import { macKey } from '../../proto/state/values/mac.ts';
import { encodeNetwork, networkIdKey, networkKey } from '../../proto/state/values/network.ts';
import { encodeVtep, vtepKey } from '../../proto/state/values/vtep.ts';
import { DATA_PORT } from '../harness/data-port.ts';
import { NETWORK } from './interface.ts';
import type { Member, OwnRecord } from './member.ts';
import { Pool } from './pool.ts';

const SHARED = { mtu: 1_450, encrypted: false };
const DEFAULT = { ...SHARED, name: 'overlay', vni: 4_096, subnet: '10.42.0.0/16', gateway: '' };
const CREATED = { ...SHARED, name: NETWORK, vni: 5_000, subnet: '10.96.0.0/12', gateway: '10.96.0.1' };
const CREATED_ID = 'b1'.repeat(16);
const FIRST_MAC = 0x02_00_00_00_00_00;

export class Records {
  readonly definition: OwnRecord;
  readonly pool: Pool;
  readonly defaultPool: Pool;
  readonly #claims = [{ sinceMs: wallMs(), isAssigned: true }];

  constructor(founder: Member) {
    const value = encodeNetwork({
      ...CREATED,
      made: {
        id: CREATED_ID,
        creator: founder.name,
        hlc: new Hlc(wallMs).tick(),
        revision: 0,
        subnet6: '',
        gateway6: '',
        internal: false,
        labels: {},
        chosen: { vni: true, subnet: false, mtu: true },
      },
    });
    this.definition = [0, TABLE.network, networkIdKey(CREATED_ID), value];
    this.pool = new Pool(founder, CREATED_ID, CREATED.subnet);
    this.defaultPool = new Pool(founder, configuredId(DEFAULT), DEFAULT.subnet);
  }

  /** The first records of each run. */
  host({ name, addr }: Member): OwnRecord[] {
    return [
      [0, TABLE.vtep, vtepKey(name), encodeVtep({ ip: addr.ip, port: DATA_PORT })],
      [0, TABLE.interest, interestKey(DEFAULT.vni), encodeInterest()],
      [0, TABLE.network, networkKey(DEFAULT.name), encodeNetwork(DEFAULT)],
    ];
  }

  /** See `Pool.range`. */
  ranges(member: Member, isFirst = false): OwnRecord[] {
    return [this.pool, this.defaultPool].map((pool) => pool.range(member, isFirst));
  }

  /** The interest and the endpoints. A host announces a new endpoint before it knows the container's name. */
  containers({ number, containerIps }: Member, isLastNamed = true): OwnRecord[] {
    const names = containerIps.map((_, index) =>
      isLastNamed || index < containerIps.length - 1 ? `app-${number}-${index}` : '',
    );
    const interest = encodeInterest({ id: CREATED_ID, isAttached: false, endpoints: names.length, names });
    return [
      [0, TABLE.interest, interestKey(CREATED.vni), interest],
      ...containerIps.map((ip, index): OwnRecord => [
        CREATED.vni,
        TABLE.endpoint,
        macKey(FIRST_MAC + (number + 1) * 65_536 + index),
        encodeEndpoint({ mobility: 0, ips: [ip], claims: this.#claims, flags: 0, name: names[index]! }),
      ]),
    ];
  }
}
