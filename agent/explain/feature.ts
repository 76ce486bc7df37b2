/** `overlayd explain`: what would happen to a packet, host by host. */
import { route } from '../api/route.ts';
import type { Route } from '../api/route.ts';
import { OverlaydError } from '../base/errors.ts';
import type { Feature } from '../feature/feature.ts';
import type { Gossip } from '../gossip/gossip.ts';
import { explainApi } from './api.ts';
import { Colleagues } from './colleagues.ts';
import { Legs } from './legs.ts';
import type { Answer, LegsOptions } from './legs.ts';
import { connectionSchema } from './schemas.ts';
import type { Connection, Explanation, Question } from './schemas.ts';

/** Longer ways are circles. */
const LEGS_MAX = 4;

export interface ExplainOptions extends LegsOptions {
  readonly gossip: Pick<Gossip, 'send' | 'onMessages'>;
}

export class ExplainFeature implements Feature {
  readonly routes: readonly Route[];
  readonly #self: string;
  readonly #legs: Legs;
  readonly #colleagues: Colleagues;

  constructor(options: ExplainOptions) {
    const { gossip, self } = options;
    this.#self = self;
    this.#legs = new Legs(options);
    this.#colleagues = new Colleagues({
      send: (to, bytes) => gossip.send(to, bytes),
      answer: (question) => this.#answer(question),
    });
    gossip.onMessages(this.#colleagues);
    this.routes = [route(explainApi.explain, ({ query }) => this.#explain(connectionOf(query)))];
  }

  async #explain(connection: Connection): Promise<Explanation> {
    const first = await this.#ask(this.#legs.ownerOf(connection.from), { connection });
    const legs = [first.leg];
    for (let { leg, next } = first; next !== undefined && legs.length < LEGS_MAX;) {
      ({ leg, next } = await this.#ask(leg.to!, { arrival: next }));
      legs.push(leg);
    }
    const arrives = ['delivered', 'to-host'].includes(legs.at(-1)!.outcome);
    return { from: first.from ?? connection.from, to: first.to ?? connection.to, arrives, legs };
  }

  #ask(host: string, question: Question): Promise<Answer> | Answer {
    return host === this.#self ? this.#answer(question) : this.#colleagues.ask(host, question);
  }

  #answer(question: Question): Answer {
    return 'connection' in question
      ? this.#legs.first(question.connection)
      : this.#legs.next(question.arrival);
  }
}

function connectionOf({
  from,
  to,
  protocol,
  port,
}: Readonly<Record<string, string | undefined>>): Connection {
  const byDefault = port === undefined ? 'icmp' : 'tcp';
  const connection = { from, to, protocol: protocol ?? byDefault, port: Number(port ?? 0) };
  const checked = connectionSchema.safeParse(connection);
  if (checked.success && (checked.data.protocol === 'icmp') === (port === undefined)) return checked.data;
  throw new OverlaydError(
    'OVL_USAGE',
    'a connection is from, to, and a port from 1 to 65535 with tcp or udp',
    {
      exitCode: 2,
    },
  );
}
