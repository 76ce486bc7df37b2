/** All scenarios, by subject. */
import { APPLICATION_PORTS } from './applications-ports.ts';
import { CONTAINERS } from './containers.ts';
import { EVENTS } from './events.ts';
import { HOST } from './host.ts';
import { IDENTITY } from './identity.ts';
import { NAMES } from './names.ts';
import { PORTS } from './ports.ts';
import type { Scenario } from './scenario.ts';
import { SERVICES } from './services.ts';

export const TABLE: Readonly<Record<string, readonly Scenario[]>> = {
  names: NAMES,
  events: EVENTS,
  identity: IDENTITY,
  services: SERVICES,
  ports: PORTS,
  'application ports': APPLICATION_PORTS,
  containers: CONTAINERS,
  host: HOST,
};
