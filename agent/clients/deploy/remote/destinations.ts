/** Reads the top-level `x-ssh`, which gives a host another SSH destination than its name. */
import { OverlaydError } from '../../../platform/base/errors.ts';
import { printable } from '../../../platform/cli/output.ts';
import { SIMILAR_SSH_KEY, SSH_KEY } from '../../compose/project.ts';
import type { Project } from '../../compose/project.ts';
import type { ProjectReader } from '../../compose/sources/placed-project.ts';

/** Older versions of `ssh` hand these texts to the shell of a ProxyCommand, so few characters are allowed. */
const USER = String.raw`(?:\w[\w.@+-]*@)?`;
const NAME = String.raw`\w[\w.-]*`;
const IPV6 = String.raw`[\da-f]*:[\da-f]*:[\da-f:.]*(?:%[\w.-]+)?`;
const DESTINATION = new RegExp(
  String.raw`^(?:${USER}(?:${NAME}|${IPV6})|ssh://${USER}(?:${NAME}|\[${IPV6}\])(?::\d{1,5})?/?)$`,
  'i',
);
const EXAMPLE = `Write it as "${SSH_KEY}: { HOST: admin@192.0.2.7 }", or with a port as "ssh://admin@192.0.2.7:2222".`;

export function isDestination(text: string): boolean {
  return DESTINATION.test(text);
}

/** The destinations by the host's name, as it is written. Later files win. Throws OverlaydError. */
export function readDestinations({ written, outline }: ProjectReader): Map<string, string> {
  refuseMisplaced(outline);
  const destinations = new Map<string, string>();
  for (const { file, key, tag, entries } of written.ssh) {
    if (key !== SSH_KEY)
      throw sshError(`${file} has the key "${key}" instead of ${SSH_KEY}`, `Rename it to ${SSH_KEY}.`);
    if (tag !== undefined) destinations.clear();
    if (tag === 'reset') continue;
    if (entries === undefined) throw sshError(`${SSH_KEY} in ${file} is not a mapping of hosts`, EXAMPLE);

    for (const { host, isReset, destination = '' } of entries) {
      if (isReset) destinations.delete(host);
      else if (isDestination(destination)) destinations.set(host, destination);
      else {
        const value = destination === '' ? 'no destination' : `the invalid destination "${destination}"`;
        const hint = `${EXAMPLE} If it uses a variable, set that variable. Options belong in ~/.ssh/config.`;
        throw sshError(`${SSH_KEY} in ${file} gives host ${host} ${value}`, hint);
      }
    }
  }
  return destinations;
}

function refuseMisplaced({ services }: Project): void {
  for (const [name, service] of services) {
    const key = Object.keys({ ...service, ...service.deploy }).find((each) => SIMILAR_SSH_KEY.test(each));
    if (key === undefined) continue;
    const hint = `Move it to the top of the file, next to "services". ${EXAMPLE}`;
    throw sshError(`service "${name}" has the key "${key}", which applies to the whole project`, hint);
  }
}

function sshError(message: string, hint: string): OverlaydError {
  return new OverlaydError('OVL_COMPOSE_SSH', printable(message), { hint, exitCode: 2 });
}
