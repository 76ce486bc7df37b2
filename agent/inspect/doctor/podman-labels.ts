/** Asks the program `podman` for the labels of its containers, if the daemon cannot use Podman's API. */
import { z } from 'zod';
import type { ApiClient } from '../../platform/api/client.ts';
import { limited } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { attachmentsApi } from '../../runtimes/attachments/api.ts';
import { labelledSchema } from '../../runtimes/engine-api/schemas.ts';
import { podmanLabelFindings } from '../../runtimes/podman/labels.ts';
import { output } from './command.ts';

/** The Podman of another user than root has other containers. */
export async function checkPodmanLabels(client: ApiClient): Promise<Finding[]> {
  if (process.getuid?.() !== 0) return [];
  try {
    const containers = z
      .array(labelledSchema)
      .parse(JSON.parse(await output('podman', ['ps', '--format', 'json'])));
    return limited(podmanLabelFindings(containers, await client.ask(attachmentsApi.list)));
  } catch {
    // The finding of the check "podman" says that the labels are unknown.
    return [];
  }
}
