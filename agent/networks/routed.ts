/**
 * Whether containers of a network reach those of all other routed networks. Said to all hosts by a label of the network: hosts that do
 * not know it keep it.
 */
const LABEL = 'overlayd.routed';
/** Of docker-drouter, whose networks are taken over as they are. */
const DROUTER_LABEL = 'drouter';
export const ROUTED_LABELS = [LABEL, DROUTER_LABEL] as const;
const ON = 'true';

type Labels = Readonly<Record<string, string>>;

export function routedLabels(wanted: boolean | undefined): Labels {
  return wanted === true ? { [LABEL]: ON } : {};
}

export function isRouted({ labels }: { readonly labels: Labels }): boolean {
  return labels[LABEL] === ON || labels[DROUTER_LABEL] === ON;
}
