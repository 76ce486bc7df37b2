/** Compares the forwarding table with the view. Local and learned rows belong to the data path. */
import { isStandIn } from '../../../proto/stand-in.ts';
import { macText } from '../../../proto/state/values/mac.ts';
import type { ForwardingView } from '../../../proto/view/forwarding.ts';
import type { FdbRow, TableChange } from '../dataplane/dataplane.ts';

interface Difference {
  readonly repair: Extract<TableChange, { op: 'fdb-put' | 'fdb-del' }>;
  /** Names the row, with its actual and its wanted peer. */
  readonly text: string;
}

export function fdbDifferences(view: ForwardingView, rows: readonly FdbRow[]): Difference[] {
  const actual = new Map(rows.map((row) => [rowKey(row), row]));
  const vnis = new Map(Array.from(view.participants(), ({ own }) => [own.network, own.vni]));
  const differences: Difference[] = [];
  const peerText = (peer?: number): string => {
    if (peer === undefined) return 'no row';
    const ip = view.peerRow(peer)?.addr;
    return ip === undefined || isStandIn(ip) ? `peer index ${peer}` : `peer ${ip}`;
  };
  const add = (repair: Difference['repair'], found?: number, wanted?: number): void => {
    const name = `${macText(repair.mac)} on VNI ${vnis.get(repair.network) ?? 'unknown'}`;
    differences.push({ repair, text: `${name} had ${peerText(found)} instead of ${peerText(wanted)}` });
  };
  for (const row of view.wanted()) {
    if (row.op !== 'fdb-put') continue;
    const found = actual.get(rowKey(row));
    actual.delete(rowKey(row));
    // A local row means that the MAC has just moved to this host and its claim is still pending.
    if (found?.local !== true && found?.destination !== row.peer) add(row, found?.destination, row.peer);
  }
  for (const { network, mac, local, learned, destination } of actual.values())
    if (!local && !learned) add({ op: 'fdb-del', network, mac }, destination);
  return differences;
}

function rowKey({ network, mac }: Pick<FdbRow, 'network' | 'mac'>): string {
  return `${network} ${mac}`;
}
