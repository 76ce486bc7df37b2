/**
 * Images of Traefik, Prometheus and Caddy. Each has the unchanged program from conda-forge, and the user,
 * entry point and paths of the official image.
 */
import { chmodSync, existsSync, mkdirSync, realpathSync, symlinkSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { run, runNow } from '../../agent/clients/demo/process.ts';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';
import type { SystemdHost } from '../netns/support/hosts/systemd-host.ts';
import { shell } from './bare-hosts.ts';

export const IMAGES = {
  traefik: { name: 'traefik:v3.7', settings: ['ENTRYPOINT ["/bin/traefik"]', 'EXPOSE 80'] },
  prometheus: {
    name: 'prom/prometheus',
    settings: [
      // This is the user nobody.
      'USER 65534:65534',
      'WORKDIR /prometheus',
      'EXPOSE 9090',
      'ENTRYPOINT ["/bin/prometheus"]',
      'CMD ["--config.file=/etc/prometheus/prometheus.yml"]',
    ],
  },
  caddy: {
    name: 'caddy',
    settings: [
      'ENV XDG_DATA_HOME=/data XDG_CONFIG_HOME=/config',
      'CMD ["/bin/caddy", "run", "--config", "/etc/caddy/Caddyfile", "--adapter", "caddyfile"]',
    ],
  },
} as const;
type Program = keyof typeof IMAGES;

export const programPath = (program: string): string =>
  fileURLToPath(new URL(`.cache/${program}/${program}`, PROGRAM_ROOT));

export function programsProblem(programs: readonly string[]): string | undefined {
  const lacking = programs.find((program) => !existsSync(programPath(program)));
  return lacking === undefined ? undefined : `${lacking} could not be fetched from conda-forge`;
}

/**
 * Writes the image's files into `directory`, and returns the arguments of `docker` that import them. The
 * program trusts the certificate in the file `authority`.
 */
export async function prepareImage(
  program: Program,
  directory: string,
  authority?: string,
): Promise<string[]> {
  const root = join(directory, `${program}-image`);
  const add = (path: string, source: string): void => {
    mkdirSync(dirname(join(root, path)), { recursive: true });
    symlinkSync(realpathSync(source), join(root, path));
  };
  add(`/bin/${program}`, programPath(program));
  // Traefik and Caddy need the loader, although they use no library.
  for (const library of runNow(['ldd', '/bin/sh']).match(/\/\S+/g) ?? []) add(library, library);
  if (authority !== undefined) add('/etc/ssl/certs/ca-certificates.crt', authority);
  mkdirSync(join(root, program));
  chmodSync(join(root, program), 0o777);
  const { status, stderr } = await run(['tar', '-C', root, '-chf', `${root}.tar`, '.'], 120_000);
  if (status !== 0) throw new Error(`tar: ${stderr}`);
  const { name, settings } = IMAGES[program];
  return ['import', ...settings.flatMap((setting) => ['-c', setting]), `${root}.tar`, name];
}

export async function importImage(host: SystemdHost, program: Program, authority: string): Promise<void> {
  const words = await prepareImage(program, host.directory, authority);
  await shell(host, `docker ${words.map((word) => `'${word}'`).join(' ')}`);
}
