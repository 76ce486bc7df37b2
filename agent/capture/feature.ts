/** Lets one watcher at a time see frames as they pass through the packet core. */
import { route } from '../api/route.ts';
import type { Route } from '../api/route.ts';
import { monotonicMs, wallMs } from '../base/clock.ts';
import { OverlaydError } from '../base/errors.ts';
import type { Dataplane } from '../dataplane/dataplane.ts';
import type { Feature } from '../feature/feature.ts';
import { captureApi } from './api.ts';
import type { CapturedFrame } from './schemas.ts';

export interface CaptureOptions {
  readonly dataplane: Pick<Dataplane, 'captures' | 'hostLink'>;
  /** Those that this host takes part in. */
  readonly networks: () => readonly { readonly index: number; readonly name: string }[];
  /** Throws OverlaydError if there is none. */
  readonly nameOf: (nameOrId: string) => string;
}

const HOST = 'host';

export class CaptureFeature implements Feature {
  readonly routes: readonly Route[];

  constructor({ dataplane, networks, nameOf }: CaptureOptions) {
    this.routes = [
      route(captureApi.read, ({ query: { watcher = '', network } }) => {
        const name = network === undefined ? undefined : nameOf(network);
        const index = networks().find((each) => each.name === name)?.index;
        if (name !== undefined && index === undefined)
          throw new OverlaydError('OVL_CAPTURE', `this host takes no part in network "${name}"`, {
            exitCode: 5,
          });
        const captured = dataplane.captures.read(watcher, index);
        if (captured === undefined)
          throw new OverlaydError('OVL_CAPTURE_BUSY', 'somebody else captures on this host', {
            hint: 'End the other "overlayd capture"; three seconds later it is free.',
          });
        const names = new Map(networks().map((each) => [each.index, each.name]));
        names.set(dataplane.hostLink.network, HOST);
        const [now, wall] = [Math.floor(monotonicMs()), wallMs()];
        const frames = captured.frames.map(
          ({ atMs, network: place, isFromPeer, reason, length, bytes }): CapturedFrame => ({
            timeMs: wall - ((now - atMs) | 0),
            network: names.get(place) ?? `#${place}`,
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
