/**
 * Whether ports that containers of a network publish answer on every host. Said to all hosts by a label of the network: hosts that do
 * not know it keep it.
 */
export const MESH_LABEL = 'overlayd.mesh';
const ON = 'true';

type Labels = Readonly<Record<string, string>>;

export function meshLabels(wanted: boolean | undefined): Labels {
  return wanted === true ? { [MESH_LABEL]: ON } : {};
}

export function isMesh({ labels }: { readonly labels: Labels }): boolean {
  return labels[MESH_LABEL] === ON;
}
