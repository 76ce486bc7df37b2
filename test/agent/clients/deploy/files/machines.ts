/** A deploying machine and a host as two temporary directories, with the real operations between them. */
import { mkdirSync, mkdtempSync, readFileSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join, resolve } from 'node:path';
import { Readable } from 'node:stream';
import type { Test } from 'tap';
import type { z } from 'zod';
import type { ProjectContainer } from '../../../../../agent/clients/compose/engine/containers.ts';
import { bindsOf } from '../../../../../agent/clients/compose/mounts/binds.ts';
import type { PlacedService } from '../../../../../agent/clients/compose/placement.ts';
import type { Project } from '../../../../../agent/clients/compose/project.ts';
import { removeTree } from '../../../../../agent/clients/deploy/files/host/install.ts';
import { FILE_OPERATIONS } from '../../../../../agent/clients/deploy/files/host/operations.ts';
import { hasBoundData, planFiles } from '../../../../../agent/clients/deploy/files/plan-files.ts';
import type { HostFiles } from '../../../../../agent/clients/deploy/files/plan-files.ts';
import { on, placed } from '../../compose/projects.ts';

/** The mounts of each service, as in the short syntax. */
export type Mounts = Readonly<Record<string, readonly string[]>>;

export function save(path: string, text: string | Buffer): void {
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, text);
}

export function read(...parts: string[]): string {
  return readFileSync(join(...parts), 'utf8');
}

/** Makes the next time stamp, also the file system's coarse one, later than all earlier ones. */
function tick(): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 12);
}

export class Machines {
  readonly root = mkdtempSync(join(tmpdir(), 'overlayd-files-'));
  readonly directory = join(this.root, 'laptop', 'shop');
  readonly home = join(this.root, 'home');
  containers: ProjectContainer[] = [];
  isLocal = false;
  isForced = false;
  /** What the last deployment has reported. */
  progress: string[] = [];
  mounts: Mounts;

  constructor(t: Test, mounts: Mounts) {
    this.mounts = mounts;
    mkdirSync(this.directory, { recursive: true });
    mkdirSync(this.home);
    process.env['HOME'] = this.home;
    delete process.env['SUDO_UID'];
    t.teardown(() => removeTree(this.root));
  }

  local(name: string): string {
    return resolve(this.directory, name);
  }

  save(name: string, text: string | Buffer): void {
    save(this.local(name), text);
  }

  project(): { project: Project; services: PlacedService[] } {
    const relativePaths = new Set<string>();
    const definitions = Object.entries(this.mounts).map(([name, mounts]) => {
      const volumes = mounts.map((mount) => {
        const [written = '', target, mode] = mount.split(':');
        if (written.startsWith('.')) relativePaths.add(this.local(written));
        return { type: 'bind', source: this.local(written), target, read_only: mode === 'ro' };
      });
      return [name, { volumes }] as const;
    });
    const { project, services } = placed(Object.fromEntries(definitions), on('a'));
    return { project: { ...project, relativePaths }, services };
  }

  get link(): Parameters<typeof planFiles>[0] {
    const mounts = (): object[] =>
      this.containers.map((each) => ({
        Mounts: each.mounts.map(({ source }) => ({ Source: source })),
      }));
    return {
      name: 'a',
      isLocal: this.isLocal,
      call: (name, request, body = Readable.from([])) =>
        FILE_OPERATIONS[name]!(JSON.parse(JSON.stringify(request)), body),
      docker: {
        get: <T>(_path: string, schema: z.ZodType<T>) => Promise.resolve(schema.parse(mounts())),
        archive: () => Promise.reject(new Error('the project has no inline values')),
      },
    };
  }

  plan(names = Object.keys(this.mounts)): Promise<HostFiles> {
    const { project, services } = this.project();
    const chosen = services.filter(({ name }) => names.includes(name));
    return planFiles(this.link, project, this.directory, chosen, this.containers, {
      isForced: this.isForced,
    });
  }

  /** Returns the reason for each service whose container was created. */
  async deploy(names = Object.keys(this.mounts)): Promise<Record<string, string>> {
    const files = await this.plan(names);
    const reasons = names.flatMap((name) => {
      const container = this.containers.find(({ service }) => service === name);
      const reason = container === undefined ? 'new' : files.staleReason(container);
      return reason === undefined ? [] : [[name, reason] as const];
    });
    this.progress = [];
    await files.send(
      reasons.map(([name]) => name),
      (text) => this.progress.push(text),
    );
    for (const [name] of reasons) {
      await files.update(name);
      this.start(name, (target) => files.sourceOf(name, target)!);
    }
    await files.prune();
    return Object.fromEntries(reasons);
  }

  /** Replaces the container of a service. */
  start(service: string, sourceOf: (target: string) => string): void {
    tick();
    const mounts = bindsOf(this.project().project, this.directory, service).map(({ target, isWritable }) => ({
      type: 'bind',
      source: sourceOf(target),
      target,
      isWritable,
    }));
    const now = Date.now();
    const container = { id: service, service, isOneOff: false, createdMs: now, startedMs: now, mounts };
    this.containers = [...this.containers.filter((each) => each.service !== service), container as never];
    tick();
  }

  /** The host's path that the container of a service mounts. */
  mounted(service: string, index = 0): string {
    return this.containers.find((each) => each.service === service)!.mounts[index]!.source;
  }

  hasData(name: string): Promise<boolean> {
    const { project, services } = this.project();
    return hasBoundData(
      this.link,
      project,
      this.directory,
      services.find((each) => each.name === name)!,
    );
  }
}
