/**
 * Loads koffi, the FFI library that all TAPs, sockets and the data path need, in every --io mode.
 *
 * This file avoids top-level `await`, which would make all importing modules asynchronous. Node.js may end
 * the whole process when a thread is terminated inside such a module, and the packet loop is terminated in
 * that way.
 */
import { createRequire } from 'node:module';
import type Koffi from 'koffi';
import { OverlaydError } from '../base/errors.ts';

function load(): typeof Koffi {
  try {
    return createRequire(import.meta.url)('koffi') as typeof Koffi;
  } catch (cause) {
    throw new OverlaydError('OVL_FFI', `cannot load the module koffi: ${(cause as Error).message}`, {
      hint: `Install overlayd for this machine (${process.arch}, Node ${process.version}): run "npm ci" where it was built, and build again.`,
      cause,
    });
  }
}

export const koffi = load();
