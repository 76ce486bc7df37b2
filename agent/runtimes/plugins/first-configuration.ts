/**
 * Finds a CNI configuration that takes new pods away from overlayd. containerd and CRI-O give each pod to the
 * first configuration of their directory, in the order of the file names.
 */
import { readFile, readdir } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { z } from 'zod';

const EXTENSIONS = /\.(conf|conflist|json)$/;

const pluginSchema = z.object({
  type: z.string(),
  network: z.string().optional().catch(undefined),
  clusterNetwork: z.string().optional().catch(undefined),
});
/** The plugin that creates the interface, with the name of its configuration. */
const mainPluginSchema = z.union([
  z
    .object({ name: z.string(), plugins: z.tuple([pluginSchema], z.unknown()) })
    .transform(({ name, plugins: [plugin] }) => ({ name, ...plugin })),
  pluginSchema.extend({ name: z.string() }),
]);
type MainPlugin = z.infer<typeof mainPluginSchema>;

/** Whether the text is a configuration that attaches to the network. Other plugins may be chained to it. */
export function attachesTo(text: string, network: string): boolean {
  const plugin = mainPluginOf(text);
  return plugin?.type === 'overlayd' && (plugin.network ?? plugin.name) === network;
}

/**
 * Returns the name of the file that the runtime uses instead of `own`. An invalid file does not count: CRI-O
 * skips it, and containerd reports it through the kubelet.
 */
export async function rivalOf(own: string, network: string): Promise<string | undefined> {
  const names = await readdir(dirname(own));
  for (const name of names.filter((each) => EXTENSIONS.test(each) && each < basename(own)).sort()) {
    // The target of a symbolic link may exist only outside the pod.
    const text = await readFile(join(dirname(own), name), 'utf8').catch(() => '');
    const plugin = mainPluginOf(text);
    if (plugin !== undefined)
      return attachesTo(text, network) || mayDelegate(plugin, text) ? undefined : name;
  }
  return undefined;
}

/** Multus embeds the pod network's configuration, or has its path, or has the name of an API object. */
function mayDelegate({ type, clusterNetwork }: MainPlugin, text: string): boolean {
  return type !== 'overlayd' && (text.includes('overlayd') || clusterNetwork?.includes('/') === false);
}

function mainPluginOf(text: string): MainPlugin | undefined {
  try {
    return mainPluginSchema.parse(JSON.parse(text));
  } catch {
    return undefined;
  }
}
