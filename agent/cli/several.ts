/** Commands on several names, as docker has them: what fails is told, and the rest is still done. */
import type { ApiClient } from '../api/client.ts';
import { OverlaydError } from '../base/errors.ts';
import { withClient } from './client-command.ts';
import type { ClientOptions } from './client-command.ts';
import { EXIT, renderError } from './context.ts';
import type { CliContext } from './context.ts';
import { printJson } from './output.ts';

export interface Several<Answer> {
  readonly ask: (client: ApiClient, name: string) => Promise<Answer>;
  /** Without `-o json`. */
  readonly show: (answer: Answer) => void;
}

/** The JSON of one name is its answer, that of several a list. */
export async function forEachName<Answer>(
  context: CliContext,
  options: ClientOptions,
  names: readonly string[],
  { ask, show }: Several<Answer>,
): Promise<void> {
  const answers: Answer[] = [];
  await withClient(options.socket, async (client) => {
    for (const name of names) {
      try {
        const answer = await ask(client, name);
        answers.push(answer);
        if (options.output !== 'json') show(answer);
      } catch (error) {
        // Without a daemon, the others would fail alike.
        const isLast = names.length === 1 || !(error instanceof OverlaydError);
        if (isLast || error.exitCode === EXIT.unreachable) throw error;
        context.err(renderError(error));
        context.exitCode = context.exitCode === EXIT.good ? error.exitCode : EXIT.failed;
      }
    }
  });
  if (options.output === 'json') printJson(context, names.length === 1 ? answers[0] : answers);
}
