/** The API route behind `overlayd explain`. */
import { defineRoute, named } from '../../platform/api/route.ts';
import { explanationSchema } from './schemas.ts';

named('Explanation', explanationSchema);

export const explainApi = {
  explain: defineRoute({
    method: 'GET',
    path: '/v1/explain',
    summary: 'Trace the first packet of a connection from host to host, without sending it',
    response: explanationSchema,
    query: {
      from: 'The source: a container, a service or an outside address',
      to: 'The destination: a container, a service, a host or any IP address',
      protocol: 'tcp, udp or icmp. The default is tcp if a port is given, and icmp otherwise',
      port: 'The destination port',
    },
  }),
};
