/**
 * Remembers which labels of each container are its own, for as long as the container exists.
 *
 * Only the image shows that (labels.ts), and a container may outlive its image: with the containerd image
 * store, a rebuild removes it. So each container is compared with its image at the first chance, whether it
 * runs or not, and whichever networks it has.
 */
import { z } from 'zod';
import { OverlaydError } from '../../../platform/base/errors.ts';
import type { Log } from '../../../platform/base/log.ts';
import { CoalescedTask } from '../../../platform/base/serial-queue.ts';
import { Signal } from '../../../platform/base/signal.ts';
import type { StateFile, StateFormat } from '../../../platform/store/state-file.ts';
import { isAbsent } from '../../engine-api/api.ts';
import type { DockerApi } from '../../engine-api/api.ts';
import type { DockerEvent, LabelledContainer } from '../../engine-api/schemas.ts';
import { hasOurLabels, ownKeys, sortLabels, sortWithoutImage } from './labels.ts';
import type { Labels, SortedLabels } from './labels.ts';

interface OwnLabels {
  /** The keys of the labels that apply, by container ID. */
  readonly containers: Readonly<Record<string, readonly string[]>>;
}

export const LABELS_FILE: StateFormat<OwnLabels> = {
  name: 'container-labels.json',
  subject: "the list of the containers' own labels",
  schema: z.object({ containers: z.record(z.string(), z.array(z.string())) }),
  empty: { containers: {} },
  writing: 'best-effort',
  ifDamaged: 'ignore',
  consequence: 'containers whose image no longer exists must be recreated',
};

export interface LabelsDeps {
  readonly api: Pick<DockerApi, 'labelled' | 'imageLabels' | 'imageWithManifest'>;
  readonly labelsFile?: Pick<StateFile<OwnLabels>, 'read' | 'write'> | undefined;
  readonly log: Log;
}

const RETRY_MS = 10_000;

export class ContainerLabels {
  /** The own labels of a container have become known. */
  readonly learned = new Signal<{ readonly id: string; readonly labels: SortedLabels }>();
  readonly #deps: LabelsDeps;
  readonly #own: Map<string, readonly string[]>;
  readonly #reading = new CoalescedTask(() => this.#learn(undefined));
  readonly #saving = new CoalescedTask(() => this.#save());
  #isUnsaved = false;

  constructor(deps: LabelsDeps) {
    this.#deps = deps;
    this.#own = new Map(Object.entries(deps.labelsFile?.read().containers ?? {}));
  }

  /** `earlier` is a result that a release has stored with a running container. Throws OverlaydError. */
  async of(container: LabelledContainer, earlier?: SortedLabels): Promise<SortedLabels> {
    const { Id: id, Labels: all } = container;
    if (!hasOurLabels(all)) return sortLabels(all, []);
    const known = this.#own.get(id);
    if (known !== undefined) return sortLabels(all, known);
    const ofImage = await this.#imageLabels(container);
    const keys = ofImage === undefined ? (this.#own.get(id) ?? provenKeys(earlier)) : ownKeys(all, ofImage);
    if (keys === undefined) return sortWithoutImage(container);
    const labels = sortLabels(all, keys);
    if (this.#own.has(id)) return labels;
    this.#own.set(id, keys);
    this.#changed();
    this.learned.emit({ id, labels });
    return labels;
  }

  /** Call when events may have been missed. */
  readAll(): void {
    this.#reading.start();
  }

  /** The attributes of an event include the container's labels. */
  handleEvent({ Action, Actor: { ID, Attributes } }: DockerEvent): void {
    if (Action === 'create' && hasOurLabels(Attributes)) void this.#learn([ID]);
    if (Action !== 'destroy' || !hasOurLabels(Attributes)) return;
    if (this.#own.delete(ID)) this.#changed();
    // A request that is under way may still add the container.
    else this.#reading.schedule(RETRY_MS);
  }

  close(): void {
    void this.#reading.close();
    void this.#saving.close();
    if (this.#isUnsaved) this.#save();
  }

  /** Reads these containers, or all. Never rejects. */
  async #learn(ids: readonly string[] | undefined): Promise<void> {
    // A container that is created during the request is missing from the response, and must be kept.
    const removed = new Set(ids ?? this.#own.keys());
    try {
      for (const container of await this.#deps.api.labelled(ids)) {
        removed.delete(container.Id);
        await this.of(container).catch((err: unknown) => this.#retryLater(err));
      }
      for (const id of removed) if (this.#own.delete(id)) this.#changed();
    } catch (err) {
      this.#retryLater(err);
    }
  }

  /** Nothing is repeated while Docker is down, because the next connection reads all containers. */
  #retryLater(err: unknown): void {
    this.#deps.log.debug({ err }, 'the labels of a container could not be compared with its image');
    if (!isAbsent(err)) this.#reading.schedule(RETRY_MS);
  }

  /** Undefined if the image no longer exists. A rebuild without changes gives the same image a new ID. */
  async #imageLabels({ ImageID, ImageManifestDescriptor }: LabelledContainer): Promise<Labels | undefined> {
    const { api } = this.#deps;
    if (ImageID === '') return {};
    const labels = await api.imageLabels(ImageID).catch(unlessMissing);
    if (labels !== undefined || !ImageManifestDescriptor?.digest) return labels;
    const rebuilt = await api.imageWithManifest(ImageManifestDescriptor.digest);
    return rebuilt === undefined ? undefined : api.imageLabels(rebuilt).catch(unlessMissing);
  }

  #changed(): void {
    this.#isUnsaved = true;
    this.#saving.schedule();
  }

  #save(): void {
    this.#isUnsaved = false;
    this.#deps.labelsFile?.write({ containers: Object.fromEntries(this.#own) });
  }
}

/** Without the image, a release applied no label. So a result with labels was made with the image. */
function provenKeys(earlier: SortedLabels | undefined): string[] | undefined {
  const keys = Object.keys(earlier?.labels ?? {});
  return keys.length === 0 || earlier?.isImageGone === true ? undefined : keys;
}

function unlessMissing(error: unknown): undefined {
  if (error instanceof OverlaydError && error.details['status'] === 404) return undefined;
  throw error;
}
