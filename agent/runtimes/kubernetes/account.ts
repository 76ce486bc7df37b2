/** Finds the API server and the namespace, as the kubelet gives them to every pod. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { OverlaydError } from '../../platform/base/errors.ts';
import { reasonOf } from '../../platform/base/reason.ts';
import type { Environment } from '../../platform/config/environment.ts';
import type { ApiServer } from './api/transport.ts';

export type Account = ApiServer & { readonly namespace: string };

/** Throws OverlaydError. */
export function readAccount(accountDir: string, environment: Environment): Account {
  const { KUBERNETES_SERVICE_HOST: host = '', KUBERNETES_SERVICE_PORT: portText = '443' } = environment;
  const port = Number(portText);
  if (host === '' || !Number.isInteger(port) || port < 1 || port > 65_535)
    throw notInPod('KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT do not name an API server');
  const path = join(accountDir, 'namespace');
  try {
    const namespace = readFileSync(path, 'utf8').trim();
    return { host: host.replace(/^\[(.*)\]$/, '$1'), port, accountDir, namespace };
  } catch (error) {
    throw notInPod(`${path} cannot be read: ${reasonOf(error)}`);
  }
}

function notInPod(why: string): OverlaydError {
  return new OverlaydError('OVL_KUBERNETES_ACCOUNT', `the setting "kubernetes" is on, but ${why}`, {
    hint: 'Run overlayd from its manifest, in a pod that mounts the token of its service account.',
    exitCode: 2,
  });
}
