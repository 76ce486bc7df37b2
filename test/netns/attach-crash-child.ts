/**
 * Loaded into a daemon with `--import`. It kills the daemon after the step of an attach that the file at `KILL_AFTER_FILE`
 * names, and deletes the file first.
 */
import { existsSync, readFileSync, rmSync } from 'node:fs';
import { isMainThread } from 'node:worker_threads';
import type { CRASH_STEPS } from './attach-crashes.ts';

const FILE = process.env['KILL_AFTER_FILE'] ?? '';

function killAfter<T extends object>(step: (typeof CRASH_STEPS)[number], prototype: T, method: keyof T): void {
  const original = prototype[method] as (...args: unknown[]) => unknown;
  const finish = (result: unknown): unknown => {
    if (!existsSync(FILE) || readFileSync(FILE, 'utf8') !== step) return result;
    rmSync(FILE);
    return process.kill(process.pid, 'SIGKILL');
  };
  function wrapped(this: T, ...args: unknown[]): unknown {
    const result = original.apply(this, args);
    return result instanceof Promise ? result.then(finish) : finish(result);
  }
  Object.assign(prototype, { [method]: wrapped });
}

if (isMainThread) {
  const { RemoteInterfaces } = await import('../../agent/platform/io/remote-interfaces.ts');
  const { EndpointJournal } = await import('../../agent/overlay/endpoints/endpoint-journal.ts');
  const { Endpoints } = await import('../../agent/overlay/endpoints/endpoints.ts');
  const { AddressPools } = await import('../../agent/overlay/ipam/address-pools.ts');
  const { Attacher } = await import('../../agent/runtimes/attachments/attacher.ts');
  killAfter('address', AddressPools.prototype, 'request');
  killAfter('journal', EndpointJournal.prototype, 'put');
  killAfter('interface', Endpoints.prototype, 'create');
  killAfter('path', Endpoints.prototype, 'attach');
  killAfter('move', RemoteInterfaces.prototype, 'moveIn');
  killAfter('routes', RemoteInterfaces.prototype, 'addRoute');
  killAfter('ports', Endpoints.prototype, 'update');
  killAfter('record', Attacher.prototype, 'add');
}
