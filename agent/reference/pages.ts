/**
 * All files that are generated from the code, by path in the repository. write.ts writes them, and a test
 * fails if one is outdated.
 */
import { readFileSync } from 'node:fs';
import { openApiDocument } from '../platform/api/openapi.ts';
import { PROGRAM_ROOT } from '../platform/base/program-root.ts';
import { jsonText } from '../platform/cli/output.ts';
import { renderReference } from '../platform/config/reference.ts';
import { jsonSchema } from '../clients/cluster-file/schema.ts';
import { ROUTE_SPECS } from '../run/routes.ts';
import { configurationPage } from './configuration.ts';
import { dropReasonsModule, dropReasonsPage } from './drop-reasons.ts';
import { metricsPage } from './metrics.ts';
import { networkOptionsPage } from './network-options.ts';

const NOTE = '<!-- Generated from the code by "npm run docs". -->\n\n';

export function renderPages(): ReadonlyMap<string, string> {
  const page = (text: string): string => `${NOTE}${text}\n`;
  const reasons = readFileSync(new URL('core-wasm/memory/reason.ts', PROGRAM_ROOT), 'utf8');

  return new Map([
    ['docs/reference/configuration.md', page(configurationPage())],
    ['docs/reference/network-options.md', page(networkOptionsPage())],
    ['docs/reference/metrics.md', page(metricsPage())],
    ['docs/reference/drop-reasons.md', page(dropReasonsPage(reasons))],
    ['agent/platform/base/findings/drop-reasons.ts', dropReasonsModule(reasons)],
    ['agent/platform/api/openapi.json', jsonText(openApiDocument(ROUTE_SPECS))],
    ['docs/reference/cluster-file.schema.json', jsonText(jsonSchema())],
    ['packaging/overlayd.yaml', renderReference()],
  ]);
}
