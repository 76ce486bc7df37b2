/** Finds the programs that tests run. */
export { findProgram } from '../agent/demo/process.ts';

// Daemons and network tools are in these directories, which a user's PATH may lack.
process.env['PATH'] = `${process.env['PATH'] ?? ''}:/usr/sbin:/sbin`;
