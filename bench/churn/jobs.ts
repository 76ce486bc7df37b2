/** Short-lived containers and networks, as the jobs of a CI runner make them. */
import { Namespace } from '../../agent/demo/hosts.ts';
import type { Daemon } from '../../agent/demo/hosts.ts';
import { networksApi } from '../../agent/overlay/networks/commands/api.ts';
import { ApiClient } from '../../agent/platform/api/client.ts';
import { attachmentsApi } from '../../agent/runtimes/attachments/api.ts';
import type { AttachRequest, Attachment } from '../../agent/runtimes/attachments/schemas.ts';

export interface Attached {
  readonly namespace: Namespace;
  readonly attachment: Attachment;
  remove(): Promise<void>;
}

/** Creates a network namespace, and attaches it. */
export async function attach(
  { host, socket }: Daemon,
  request: Pick<AttachRequest, 'network' | 'service' | 'allow' | 'ports'> & { readonly name: string },
): Promise<Attached> {
  const api = new ApiClient(socket);
  const netns = host.testbed.addNamespace(request.name);
  const attachment = await api.ask(attachmentsApi.add, {
    body: { ...request, runtime: 'bench', container: netns, interface: 'eth0', netns: `/run/netns/${netns}` },
  });

  return {
    namespace: new Namespace(request.name, netns, host.scratch),
    attachment,
    async remove(): Promise<void> {
      await api.ask(attachmentsApi.remove, { parameters: { id: attachment.id } });
      host.testbed.record.removeNamespace(netns);
    },
  };
}

/** Creates a network, attaches a container, detaches it, and removes the network. */
export async function runJob(daemon: Daemon, name: string, afterStep: () => Promise<void>): Promise<void> {
  const api = new ApiClient(daemon.socket);
  await api.ask(networksApi.create, { body: { name } });
  await afterStep();

  const container = await attach(daemon, { network: name, name });
  await afterStep();

  await container.remove();
  await afterStep();

  await api.ask(networksApi.remove, { parameters: { name } });
  await afterStep();
}
