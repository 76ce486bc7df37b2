/** Restores the settings of networks that Compose 2.26 omits from the output of `config`. */
import type { Project } from '../project.ts';
import type { WrittenDocument } from './documents.ts';

/** The networks of one document. */
export type WrittenNetworks = Pick<WrittenDocument, 'networks' | 'networksTag'>;

interface OmittedSettings {
  readonly hasIpv6Key: boolean;
  readonly ipamOptions: ReadonlyMap<string, string>;
}

/** `documents` are in the order of merging. */
export function withWrittenNetworks(project: Project, documents: readonly WrittenNetworks[]): Project {
  const networks = new Map(project.networks);
  for (const [key, { hasIpv6Key, ipamOptions }] of merged(documents)) {
    const printed = networks.get(key);
    if (printed === undefined) continue;

    const options = printed.ipam.options.size > 0 ? printed.ipam.options : new Map(ipamOptions);
    // Every version prints the value true.
    const ipv6 = hasIpv6Key ? { enable_ipv6: printed.enable_ipv6 ?? false } : {};
    networks.set(key, { ...printed, ...ipv6, ipam: { ...printed.ipam, options } });
  }
  return { ...project, networks };
}

function merged(documents: readonly WrittenNetworks[]): Map<string, OmittedSettings> {
  const all = new Map<string, OmittedSettings>();
  for (const { networks, networksTag } of documents) {
    if (networksTag !== undefined) all.clear();

    for (const { key, tag, hasIpv6Key, replacesOptions, ipamOptions } of networks) {
      const earlier = tag === undefined ? all.get(key) : undefined;
      const options = new Map(replacesOptions ? [] : earlier?.ipamOptions);
      for (const { name, value } of ipamOptions) {
        if (value === undefined) options.delete(name);
        else options.set(name, value);
      }
      all.set(key, { hasIpv6Key: hasIpv6Key ?? earlier?.hasIpv6Key ?? false, ipamOptions: options });
    }
  }
  return all;
}
