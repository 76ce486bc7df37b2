/**
 * The API of a DNS provider, in the form that Traefik calls "httpreq". It adds and removes the TXT records of
 * ACME's DNS challenge in Knot DNS.
 *
 * Arguments: the path of knotc, Knot's configuration file, and the zone.
 */
import { execFileSync } from 'node:child_process';
import { createServer } from 'node:http';
import { json } from 'node:stream/consumers';

const [, , knotc = '', config = '', zone = ''] = process.argv;

function control(command: string, ...words: readonly string[]): void {
  execFileSync(knotc, ['--config', config, command, zone, ...words]);
}

function change(path: string | undefined, { fqdn, value }: Record<'fqdn' | 'value', string>): void {
  control('zone-begin');
  if (path === '/present') control('zone-set', fqdn, '1', 'TXT', value);
  else control('zone-unset', fqdn, 'TXT', value);
  control('zone-commit');
}

createServer((request, response) => {
  void json(request).then((record) => {
    change(request.url, record as Record<'fqdn' | 'value', string>);
    response.end();
  });
}).listen(8053, () => process.stdout.write('listening\n'));
