/** The YAML tags with which an override changes how Compose merges a value with that of earlier files. */
import { Document, Scalar } from 'yaml';
import type { Node } from 'yaml';

/** Removes the earlier value. */
export function reset(): Node {
  return Object.assign(new Scalar(null), { tag: '!reset' });
}

/** Replaces the earlier value as a whole. */
export function overriding(value: object): Node {
  return Object.assign(new Document().createNode(value), { tag: '!override' });
}
