/**
 * Finds and fills in Swarm's templates, such as `{{.Node.Hostname}}`. Swarm expands them in the host name,
 * the environment and the mounts, and nowhere else.
 */
import type { ComposeService, Project } from '../project.ts';

const ACTION = /\{\{\s*(\.[\w.]+)\s*\}\}/g;
/** Other programs have Go templates in their settings too, but with other fields. */
const SWARM_FIELD =
  /\{\{[^{}]*\.(?:Node\.(?:ID|Hostname|Platform)|Service\.(?:ID|Name|Labels)|Task\.(?:ID|Name|Slot))\b/;

export interface TemplatedValue {
  readonly key: 'hostname' | 'environment' | 'volumes';
  /** The name of the environment variable. */
  readonly variable?: string;
  readonly text: string;
}

export function hasSwarmField(text: string): boolean {
  return SWARM_FIELD.test(text);
}

export function templatedValues({ volumes }: Project, service: ComposeService): TemplatedValue[] {
  const mountTexts = service.volumes.flatMap(({ type, source = '', target }) => {
    const volume = type === 'volume' ? volumes.get(source) : undefined;
    return [
      source,
      target,
      volume?.name,
      ...(volume?.driver_opts.values() ?? []),
      ...(volume?.labels.values() ?? []),
    ];
  });
  const values: TemplatedValue[] = [
    { key: 'hostname', text: service.hostname ?? '' },
    ...Array.from(
      service.environment,
      ([variable, text]) => ({ key: 'environment', variable, text: text ?? '' }) as const,
    ),
    ...mountTexts.map((text = '') => ({ key: 'volumes', text }) as const),
  ];
  return values.filter(({ text }) => text.includes('{{'));
}

/** What a template can name without Swarm. The IDs of nodes, services and tasks no longer exist. */
export interface TemplateFacts {
  readonly host: string;
  readonly serviceName: string;
  /** The service is not global, and has one container in the whole cluster. */
  readonly isSingle: boolean;
}

/** Undefined unless every template of the value is known. A mount stays as it is, because it names data. */
export function filledIn({ key, text }: TemplatedValue, facts: TemplateFacts): string | undefined {
  const fields = new Map([
    ['.Node.Hostname', facts.host],
    ['.Node.Platform.OS', 'linux'],
    ['.Service.Name', facts.serviceName],
    ...(facts.isSingle ? [['.Task.Slot', '1'] as const] : []),
  ]);
  const filled = text.replaceAll(ACTION, (action, field: string) => fields.get(field) ?? action);
  return key === 'volumes' || filled.includes('{{') ? undefined : filled;
}
