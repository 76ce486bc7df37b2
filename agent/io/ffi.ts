/**
 * Loads koffi, which all TAPs, sockets and the data path need, whatever --io is set to.
 *
 * Without `await`: a module that waits makes those that import it asynchronous, and Node 22 and 24 end the whole process when a
 * worker is terminated inside such a module, as the packet loop is.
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
