/** Reads the samples that released commits have written. fixtures/README.md describes them. */
import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';

export const RELEASES = [
  'b89a200',
  '44cb0b2',
  '23de7d0',
  '762d6c3',
  'a1cfed7',
  '71c9094',
  'ee1ccfb',
  '176d79d',
  'b778975',
] as const;
export type Release = (typeof RELEASES)[number];

/** The commit of `PREVIOUS_RELEASE` (proto/versions.ts). Tests of mixed clusters and upgrades run it. */
export const PREVIOUS = 'b778975' satisfies Release;

/** What the previous release has, and this version lacks on purpose. The changelog names each of them. */
export const REMOVED = {
  settings: ['range-lease', 'wire-version'],
  flags: ['overlayd run --range-lease', 'overlayd run --wire-version'],
  fields: [
    ' components schemas Adoption properties hosts items properties state enum[] = outdated',
    ...[
      'type = object',
      ...['detail', 'fix'].flatMap((field) => [
        `properties ${field} type = string`,
        `properties ${field} maxLength = 255`,
        `required[] = ${field}`,
      ]),
    ].map((statement) => ` components schemas Explanation properties warning ${statement}`),
  ],
  dropReasons: ['policy-old-host'],
};

export function isSince(release: Release, first: Release): boolean {
  return RELEASES.indexOf(release) >= RELEASES.indexOf(first);
}

export function samplePath(release: Release, name: string): string {
  return fileURLToPath(new URL(`test/released/fixtures/${release}/${name}`, PROGRAM_ROOT));
}

export function sample(release: Release, name: string): string {
  return readFileSync(samplePath(release, name), 'utf8');
}
