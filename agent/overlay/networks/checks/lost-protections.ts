/**
 * Reports the networks that lack a fixed protection or a restored option of a removed network of their name.
 * The findings follow from the cluster's records, so every host reports them, whichever host and runtime has
 * created the network.
 */
import { withoutLabels } from '../../../../proto/networks/change-times.ts';
import { RESERVED_GATEWAY_LABEL } from '../../../../proto/networks/host-gateway.ts';
import { GATEWAY_OPTIONS } from '../../../../proto/networks/options.ts';
import { PROTECTIONS, levelOf } from '../../../../proto/networks/protections.ts';
import type { FixedProtection } from '../../../../proto/networks/protections.ts';
import { limited, logFinding } from '../../../platform/base/findings/finding.ts';
import type { Finding } from '../../../platform/base/findings/finding.ts';
import type { Log } from '../../../platform/base/log.ts';
import { CoalescedTask } from '../../../platform/base/serial-queue.ts';
import type { NetworkDefinitions } from '../definitions/definitions.ts';
import type { LostOption } from '../definitions/predecessors.ts';
import { userGatewayOf } from '../host-gateway.ts';
import type { NetworkDefinition, NetworkSpec } from '../interface.ts';
import { withoutComparedDefaults } from '../network-spec.ts';
import {
  NETWORK_OPTIONS,
  defaultText,
  encryptCommand,
  isSet,
  optionOf,
  optionText,
  optionsOf,
  requestLabels,
} from '../options.ts';
import { createCommand } from '../own-role.ts';
import { recreation } from '../subnets/route-overlaps.ts';

/** Docker's driver replaces a new network after reading Docker's labels, which may add a protection. */
const LOG_DELAY_MS = 3_000;

type Definitions = Pick<NetworkDefinitions, 'list' | 'predecessors' | 'resolved'>;

interface Loss {
  /** Contains the network's ID, so that the same loss of the next network is logged again. */
  readonly key: string;
  readonly network: NetworkDefinition;
  readonly finding: Finding;
}

export class LostProtections {
  readonly #definitions: Definitions;
  readonly #log: Log;
  readonly #logging: CoalescedTask;
  #losses: readonly Loss[] = [];
  #logged = new Set<string>();

  constructor(definitions: Definitions, log: Log, delayMs = LOG_DELAY_MS) {
    this.#definitions = definitions;
    this.#log = log;
    this.#logging = new CoalescedTask(() => this.#logNew(), { delayMs });

    const check = (): void => {
      this.#losses = this.#find();
      if (this.#losses.some(({ key }) => !this.#logged.has(key))) this.#logging.schedule();
    };
    definitions.resolved.watch(check);
    check();
  }

  /** The findings about all networks, or about the one with this ID. */
  findings(only?: string): Finding[] {
    const losses = this.#losses.filter(({ network }) => only === undefined || network.id === only);
    return limited(losses.map(({ finding }) => finding));
  }

  close(): Promise<void> {
    return this.#logging.close();
  }

  #logNew(): void {
    for (const { key, network, finding } of this.#losses)
      if (!this.#logged.has(key)) logFinding(this.#log, finding, { network: network.name });
    this.#logged = new Set(this.#losses.map(({ key }) => key));
  }

  #find(): Loss[] {
    const expected = this.#definitions.predecessors.expectedProtections();
    const options = this.#definitions.predecessors.lostOptions();
    if (expected.size + options.length === 0) return [];

    return this.#definitions.list().flatMap((network) => {
      const all = (expected.get(network.name) ?? []).filter((each) => levelOf(network, each) === 0);
      const findings = [
        ...all.map((lost) => findingOf(network, lost, all)),
        ...options.filter(({ name }) => name === network.name).map(optionFinding),
      ];

      return findings.map((finding) => ({ key: `${network.id} ${finding.what}`, network, finding }));
    });
  }
}

function findingOf(
  network: NetworkDefinition,
  lost: FixedProtection,
  all: readonly FixedProtection[],
): Finding {
  const { name } = network;
  const fix =
    lost === 'encrypted'
      ? `Run ${encryptCommand(name)}.`
      : `Remove its containers, and run "overlayd networks rm ${name} && ${createCommand(protectedSpec(network, all))}". If a Compose file or manifest creates the network, correct that instead.`;
  const subject = all.length > 1 ? 'all its changes are' : 'the change is';

  return {
    check: 'lost-protection',
    severity: 'warn',
    what: `network "${name}" ${PROTECTIONS[lost].loss}`,
    cure: `${fix} If ${subject} intended, run "overlayd networks update ${name} --confirm".`,
  };
}

function optionFinding({ name, key, labels }: LostOption): Finding {
  const { name: option, needs = key === 'hostGateway' ? 'router' : 'room' } = NETWORK_OPTIONS[key];
  const former = optionText(key, optionOf({ labels }, key));
  const settings = {
    nat: 'the hosts as its gateway, NAT',
    gateway: 'the hosts as its gateway',
    router: 'no option that needs the hosts as its gateway',
    room: 'fewer labels',
  };

  return {
    check: 'lost-protection',
    severity: 'warn',
    what: `network "${name}" lacks the option ${option}, but a removed network of that name had ${former}`,
    cure: `If the change is intended, run "overlayd networks update ${name} --opt ${optionText(key, defaultText(key))}". Otherwise ${recreation(name, settings[needs])}`,
  };
}

/** The network with its lost protections, and without the options that these protections rule out. */
function protectedSpec(network: NetworkDefinition, lost: readonly FixedProtection[]): NetworkSpec {
  const { mtu, gateway: _gateway, gateway6: _gateway6, ...kept } = network;
  const gateway = userGatewayOf(network, 4);
  const gateway6 = userGatewayOf(network, 6);

  const gatewayLabels = GATEWAY_OPTIONS.flatMap((key) => NETWORK_OPTIONS[key].labels);
  const labels = withoutLabels(network.labels, [...gatewayLabels, RESERVED_GATEWAY_LABEL]);

  // The request names these defaults, because the new network could otherwise inherit the options.
  const ruledOut = GATEWAY_OPTIONS.filter((key) => isSet(key, optionOf(network, key)));
  const options = optionsOf({}, ruledOut);

  return withoutComparedDefaults({
    ...kept,
    ...(gateway !== undefined && { gateway }),
    ...(gateway6 !== undefined && { gateway6 }),
    // Encryption lowers the largest MTU.
    ...(lost.includes('encrypted') ? { encrypted: true } : { mtu }),
    internal: network.internal || lost.includes('internal'),
    labels: { ...labels, ...requestLabels(options) },
  });
}
