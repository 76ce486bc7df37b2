/** Fixed answers for the attach API. The namespace /run/netns/web is attached to the network "blue". */
import type { AttachmentCommands } from '../../../../agent/runtimes/attachments/api.ts';
import type { Attachment } from '../../../../agent/runtimes/attachments/schemas.ts';

const WEB: Attachment = {
  id: 'a'.repeat(64),
  runtime: 'cli',
  network: 'blue',
  container: '/run/netns/web',
  interface: 'eth0',
  netns: '/run/netns/web',
  name: 'web',
  aliases: [],
  health: 'running',
  mac: '02:42:0a:2b:00:02',
  mtu: 1450,
  addresses: [{ cidr: '10.43.0.2/16', gateway: '10.43.0.1' }],
  routes: ['255.72.0.0/16'],
  dns: { servers: ['10.43.0.1'] },
  ports: [],
};

export function fakeAttachments(): AttachmentCommands {
  return {
    list: () => [WEB],
    add: async ({ netns, name = WEB.name, ports = [] }) => ({ ...WEB, netns, name, ports }),
    describe: async (_, { health = WEB.health }) => ({ ...WEB, health }),
    removeById: async () => undefined,
  };
}
