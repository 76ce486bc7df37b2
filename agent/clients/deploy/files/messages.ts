/** What the deploying machine and a host tell each other about a project's files. */
import { isAbsolute, normalize } from 'node:path';
import { z } from 'zod';
import { placeSchema } from '../../compose/mounts/store.ts';

const isPlain = (path: string): boolean => !path.includes('\0') && normalize(path) === path;
const hostPath = z.string().refine((path) => isPlain(path) && isAbsolute(path), 'not an absolute path');
const innerPath = z
  .string()
  .refine((path) => isPlain(path) && !/^(?:\/|\.\.(?:\/|$))|\/$/.test(path), 'not a path inside a source');
const digestName = z.string().regex(/^[\da-f]+$/);
const ofProject = z.object({ project: z.string().regex(/^[a-z\d][\w-]*$/i) });

const entrySchema = z.object({
  path: innerPath,
  kind: z.enum(['file', 'directory', 'link', 'special']),
  content: z.string(),
  sizeBytes: z.int().nonnegative(),
  mode: z.int().min(0).max(0o7777),
  uid: z.int().nonnegative(),
  gid: z.int().nonnegative(),
  modifiedMs: z.number(),
});

/** Nothing may be below a link, through which the host would write outside the source. */
const treeSchema = z
  .array(entrySchema)
  .readonly()
  .refine((tree) => {
    const kinds = new Map<string, string>();
    for (const { path, kind } of tree) {
      const isPlaced = path === '.' || kinds.get(normalize(`${path}/..`)) === 'directory';
      if (!isPlaced || kinds.has(path) || kind === 'special') return false;
      kinds.set(path, kind);
    }
    return ['file', 'directory'].includes(kinds.get('.') ?? '');
  }, 'not a tree of files');

/** A source that containers write to, or that overlaps one. */
const sharedSchema = placeSchema.extend({
  path: hostPath,
  local: z.discriminatedUnion('state', [
    z.object({ state: z.literal('read'), tree: treeSchema }),
    z.object({ state: z.enum(['missing', 'unreadable']) }),
    // The host's path is the project's own. `startedMs` is the earliest start of a container that mounts it.
    z.object({ state: z.literal('in place'), ownerUid: z.int(), startedMs: z.number().optional() }),
  ]),
  /** In a conflict, the host keeps its version. */
  isForced: z.boolean(),
});
export type SharedSource = z.infer<typeof sharedSchema>;

const assessmentSchema = z.object({
  isAbsent: z.boolean(),
  /** The paths whose change has not been delivered. */
  changed: z.array(z.string()),
  /** The paths whose content the host needs. */
  needed: z.array(z.string()),
  /** The paths whose change would overwrite, or mix with, what a container has written. */
  conflicts: z.array(z.string()),
  isKept: z.boolean(),
  /** A path that would have to change, and that the user may not change. */
  denied: z.string().optional(),
  changedMs: z.number(),
  /** The host's record needs no update. */
  isRecorded: z.boolean(),
});
export type Assessment = z.infer<typeof assessmentSchema>;

export const MESSAGES = {
  /** `gone` are those of `paths` and of the places whose parent directory is missing too. */
  survey: {
    request: ofProject.extend({ paths: z.array(hostPath) }),
    answer: z.object({
      store: z.string(),
      uid: z.int(),
      places: z.array(placeSchema),
      copies: z.array(z.string()),
      absent: z.array(z.string()),
      gone: z.array(z.string()),
    }),
  },
  /** Answers when a path has last changed, or null if its content is different. */
  compare: {
    request: ofProject.extend({ path: hostPath, digest: digestName, count: z.int() }),
    answer: z.number().nullable(),
  },
  assess: { request: ofProject.extend({ source: sharedSchema }), answer: assessmentSchema },
  /** The body is the content of the files, one after the other. */
  receive: { request: ofProject.extend({ id: digestName, files: z.array(entrySchema) }), answer: z.null() },
  /** Makes a read-only copy of what was received under the same name. */
  copy: { request: ofProject.extend({ id: digestName, tree: treeSchema }), answer: z.null() },
  deliver: { request: ofProject.extend({ source: sharedSchema }), answer: z.null() },
  prune: { request: ofProject.extend({ kept: z.array(digestName) }), answer: z.null() },
  hasData: {
    request: ofProject.extend({ service: z.string(), keys: z.array(z.string()) }),
    answer: z.boolean(),
  },
} as const;

export type Verb = keyof typeof MESSAGES;
export type RequestOf<V extends Verb> = z.infer<(typeof MESSAGES)[V]['request']>;
export type AnswerOf<V extends Verb> = z.infer<(typeof MESSAGES)[V]['answer']>;

export function operationOf(verb: Verb): string {
  return `files-${verb.toLowerCase()}`;
}
