/** What the plans of read-only and of writable sources have in common. */
import type { ProjectContainer } from '../../compose/engine/containers.ts';
import type { Bind } from '../../compose/mounts/binds.ts';
import type { Project } from '../../compose/project.ts';
import type { HostStore, Progress } from './host-store.ts';
import type { AnswerOf } from './messages.ts';

export interface PlanContext {
  readonly project: Project;
  readonly directory: string;
  readonly store: HostStore;
  readonly survey: AnswerOf<'survey'>;
  readonly containers: readonly ProjectContainer[];
  readonly isLocal: boolean;
  readonly isForced: boolean;
}

/** The plan for mounts that have one source and one path on the host. */
export interface SourcePlan {
  readonly binds: readonly Bind[];
  readonly path: string;
  readonly warnings: readonly string[];
  /** Why a container that has `mounted` as the source of one of these mounts is outdated. */
  staleReason(container: ProjectContainer, mounted: string | undefined): string | undefined;
  /** Sends what no running container can notice. */
  send(onProgress: Progress): Promise<void>;
  /** Changes what running containers can notice. */
  update?(): Promise<void>;
  /** Records the state of a source that needs no change. */
  remember?(): Promise<void>;
}

/** A container that has never run will see the files as they are when it starts. */
export function hasStartedBefore({ startedMs }: ProjectContainer, timeMs: number): boolean {
  return startedMs > 0 && startedMs < timeMs;
}
