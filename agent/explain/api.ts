/** API route of explanations. */
import { defineRoute, named } from '../api/route.ts';
import { explanationSchema } from './schemas.ts';

named('Explanation', explanationSchema);

export const explainApi = {
  explain: defineRoute({
    method: 'GET',
    path: '/v1/explain',
    summary: 'What would happen to the first packet of a connection, host by host',
    response: explanationSchema,
    query: {
      from: 'A container: name, alias or address',
      to: 'A container, a service, or any address',
      protocol: 'tcp, udp or icmp; default: tcp with a port, else icmp',
      port: 'Of the destination',
    },
  }),
};
