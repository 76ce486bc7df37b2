/** Lists packages with Trivy, which the test runner has unpacked. */
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { run } from '../../agent/clients/demo/process.ts';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';

const TRIVY = fileURLToPath(new URL('.cache/trivy/trivy', PROGRAM_ROOT));
/** The scanner of licences lists the same packages as that of vulnerabilities, but needs no database. */
const OFFLINE = [
  '--scanners=license',
  '--offline-scan',
  '--skip-db-update',
  '--skip-java-db-update',
  '--skip-version-check',
  '--disable-telemetry',
];

interface Package {
  Name: string;
  Version: string;
  SrcName?: string;
  SrcEpoch?: number;
  SrcVersion?: string;
  SrcRelease?: string;
}

interface Report {
  Metadata?: {
    OS?: { Family: string; Name: string };
    ImageConfig?: { architecture: string; created: string; config: { Labels?: Record<string, string> } };
  };
  Results?: { Type?: string; Packages?: Package[] }[];
}

export interface Inventory {
  readonly os: string;
  /** Each entry is "NAME from SOURCE VERSION". */
  readonly debian: readonly string[];
  /** Each entry is "NAME VERSION". */
  readonly npm: readonly string[];
  readonly image: NonNullable<Report['Metadata']>['ImageConfig'];
}

export function trivyProblem(): string | undefined {
  return existsSync(TRIVY) ? undefined : 'the test runner has not unpacked Trivy';
}

/** Runs Trivy without a network. Its cache and its report go into `directory`. */
export async function scan(directory: string, ...args: readonly string[]): Promise<Inventory> {
  const report = join(directory, 'report.json');
  const output = ['--format=json', '--list-all-pkgs', `--output=${report}`, `--cache-dir=${directory}`];
  const { status, stderr } = await run(['unshare', '--net', TRIVY, ...args, ...OFFLINE, ...output], 300_000);
  if (status !== 0) throw new Error(`Trivy failed: ${stderr}`);
  const { Metadata, Results = [] } = JSON.parse(readFileSync(report, 'utf8')) as Report;
  const packagesOf = (type: string): Package[] =>
    Results.flatMap(({ Type, Packages = [] }) => (Type === type ? Packages : []));
  return {
    os: `${Metadata?.OS?.Family} ${Metadata?.OS?.Name}`,
    debian: packagesOf('debian').map((each) => `${each.Name} from ${sourceOf(each)}`),
    npm: packagesOf('node-pkg').map(({ Name, Version }) => `${Name} ${Version}`),
    image: Metadata?.ImageConfig,
  };
}

function sourceOf({ SrcName, SrcEpoch, SrcVersion, SrcRelease }: Package): string {
  return `${SrcName} ${SrcEpoch ? `${SrcEpoch}:` : ''}${SrcVersion}${SrcRelease ? `-${SrcRelease}` : ''}`;
}
