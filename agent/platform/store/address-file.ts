/**
 * `address.json`: the address that this host was told to announce, and its knowledge of 1:1 NAT. With it, a
 * restarted host announces its public address from the first message on, and finds the hosts of its private
 * network although NAT may not hairpin.
 */
import { z } from 'zod';
import type { Log } from '../base/log.ts';
import { StateFile } from './state-file.ts';
import type { StateFormat } from './state-file.ts';
import type { OnWritten } from './state-writer.ts';
import { ipSchema, placeSchema } from './underlay-file.ts';

const addressSchema = z.object({
  /** The value of `--advertise-addr` that `overlayd init` or `overlayd join` was given. */
  option: z.string().optional(),
  /** This host's public address, and the interface to which NAT delivers its packets. */
  publicAddr: placeSchema.optional(),
  /** The public and the local address of each host behind NAT that this host reaches at the local one. */
  privatePeers: z.array(z.tuple([ipSchema, ipSchema])).optional(),
  /** The same for the hosts that do not reach this host at its own local address. */
  oneWayPeers: z.array(z.tuple([ipSchema, ipSchema])).optional(),
});

export type StoredAddress = z.infer<typeof addressSchema>;

const ADDRESS_FILE: StateFormat<StoredAddress> = {
  name: 'address.json',
  subject: 'the announced address of this host',
  schema: addressSchema,
  empty: {},
  writing: 'durable',
  ifDamaged: 'ignore',
  consequence: 'this host learns its public address again from the other members',
};

export class AddressFile extends StateFile<StoredAddress> {
  constructor(stateDir: string, log?: Log) {
    super(stateDir, ADDRESS_FILE, log);
  }

  /**
   * Changes some fields, and writes the file only if they differ. With `onWritten`, it does so in the
   * background. Otherwise it throws OverlaydError.
   */
  update(changes: StoredAddress, onWritten?: OnWritten): void {
    const before = this.peek();
    const next = { ...before, ...changes };
    if (JSON.stringify(next) === JSON.stringify(before)) return;

    if (onWritten === undefined) this.write(next);
    else this.writeLater(next, onWritten);
  }
}
