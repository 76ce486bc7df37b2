/** The attach API: the admin API's routes that connect network namespaces to networks. */
import { z } from 'zod';
import { defineRoute, named, route } from '../../platform/api/route.ts';
import type { Route } from '../../platform/api/route.ts';
import type { Attachments } from './interface.ts';
import { attachRequestSchema, attachmentSchema, descriptionSchema } from './schemas.ts';

named('Attachment', attachmentSchema);
const parameters = { id: 'ID of the attachment' };

export const attachmentsApi = {
  list: defineRoute({
    method: 'GET',
    path: '/v1/attachments',
    summary: 'The network namespaces of this host that are attached to networks without Docker',
    response: z.array(attachmentSchema),
  }),
  add: defineRoute({
    method: 'POST',
    path: '/v1/attachments',
    summary:
      'Give a network namespace an interface on a network. An attachment with the same network, container and interface is replaced',
    response: attachmentSchema,
    body: named('AttachRequest', attachRequestSchema),
  }),
  describe: defineRoute({
    method: 'POST',
    path: '/v1/attachments/:id',
    summary:
      'Change the names, service, preference or health of an attachment. Fields that are missing keep their value',
    response: attachmentSchema,
    parameters,
    body: named('AttachmentDescription', descriptionSchema),
  }),
  remove: defineRoute({
    method: 'DELETE',
    path: '/v1/attachments/:id',
    summary:
      'Remove an attachment with its interface, addresses and ports. Returns it, or an empty list for an unknown ID',
    response: z.array(attachmentSchema),
    parameters,
  }),
};

export interface AttachmentCommands extends Pick<Attachments, 'list' | 'add' | 'describe'> {
  removeById(id: string): Promise<void>;
}

export function attachmentRoutes(attachments: AttachmentCommands): Route[] {
  return [
    route(attachmentsApi.list, () => attachments.list()),
    route(attachmentsApi.add, ({ body }) => attachments.add(body)),
    route(attachmentsApi.describe, ({ parameters: { id = '' }, body }) => attachments.describe(id, body)),
    route(attachmentsApi.remove, async ({ parameters: { id = '' } }) => {
      const removed = attachments.list().filter((each) => each.id === id);
      await attachments.removeById(id);
      return removed;
    }),
  ];
}
