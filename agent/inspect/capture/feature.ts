/** Serves packet captures from the packet core to one API client at a time. */
import { route } from '../../platform/api/route.ts';
import type { Route } from '../../platform/api/route.ts';
import { monotonicMs, wallMs } from '../../platform/base/clock.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { Dataplane } from '../../datapath/dataplane/dataplane.ts';
import type { FastPathFeature } from '../../datapath/fast-path/feature.ts';
import type { Feature } from '../../platform/feature/feature.ts';
import { captureApi } from './api.ts';
import type { CapturedFrame } from './schemas.ts';

export interface CaptureOptions {
  readonly dataplane: Pick<Dataplane, 'captures' | 'hostLink'>;
  readonly fastPath: Pick<FastPathFeature, 'isInherited' | 'takeOver'>;
  /** Lists the networks that this host is attached to. */
  readonly networks: () => readonly { readonly index: number; readonly name: string }[];
  /** Returns a network's name. Throws OverlaydError if the network does not exist. */
  readonly nameOf: (nameOrId: string) => string;
}

const HOST = 'host';

export class CaptureFeature implements Feature {
  readonly routes: readonly Route[];

  constructor({ dataplane, fastPath, networks, nameOf }: CaptureOptions) {
    this.routes = [
      route(captureApi.read, ({ query: { watcher = '', network } }) => {
        const name = network === undefined ? undefined : nameOf(network);
        const index = networks().find((each) => each.name === name)?.index;
        if (name !== undefined && index === undefined)
          throw new OverlaydError('OVL_CAPTURE', `this host is not attached to network "${name}"`, {
            exitCode: 5,
          });
        const captured = dataplane.captures.read(watcher, index);
        if (captured === undefined)
          throw new OverlaydError('OVL_CAPTURE_BUSY', 'another capture is already running on this host', {
            hint: 'Stop the other "overlayd capture", wait three seconds and try again.',
          });
        // The core suspends its own cache entries during a capture, but not those of an earlier run.
        if (fastPath.isInherited) void fastPath.takeOver();
        const names = new Map(networks().map((each) => [each.index, each.name]));
        names.set(dataplane.hostLink.network, HOST);
        const [now, wall] = [Math.floor(monotonicMs()), wallMs()];
        const frames = captured.frames.map(
          ({ atMs, network: networkIndex, isFromPeer, reason, length, bytes }): CapturedFrame => ({
            timeMs: wall - ((now - atMs) | 0),
            network: names.get(networkIndex) ?? `#${networkIndex}`,
            fromPeer: isFromPeer,
            ...(reason !== undefined && { reason }),
            length,
            bytes: Buffer.from(bytes).toString('base64'),
          }),
        );
        return { frames, lost: captured.lost };
      }),
    ];
  }
}
