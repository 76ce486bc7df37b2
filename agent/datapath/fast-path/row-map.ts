/** Opens a map of kernel rows by its ID, for the daemon (kernel-rows.ts) and for its privileged helper. */
import { describeMap, openMapById } from '../../platform/io/bpf/bpf.ts';
import { close } from '../../platform/io/libc.ts';
import { MAP_SPECS } from './programs/maps.ts';

/** Undefined if the map is gone, if it is another kind of map, or if this process lacks CAP_SYS_ADMIN. */
export function openRowMap(id: number): number | undefined {
  const map = openMapById(id);
  if (map === undefined || isRowMap(map)) return map;

  close(map);
  return undefined;
}

function isRowMap(map: number): boolean {
  const { name, valueBytes, elements } = describeMap(map) ?? {};
  const { rows } = MAP_SPECS;
  return name === rows.name && valueBytes === rows.valueBytes && elements === rows.elements;
}
