import t from 'tap';
import { SourcePortSearch } from '../../../proto/tunnel/source-port.ts';

/** Whether a server answers datagrams from this port in this second. Port 0 is the data port. */
type Server = (port: number, second: number) => boolean;

/** Returns the changes within ten minutes, as "SECOND PORT". */
function changesWith(
  servers: readonly Server[],
  hasUplink = true,
  search = new SourcePortSearch(),
): string[] {
  const changes: string[] = [];
  for (let second = 1, port = 0; second <= 600; second++) {
    const answers = new Map(servers.map((server, index) => [`s${index}`, server(port, second)]));
    const choice = search.tick(answers, () => hasUplink);
    if (choice === undefined) continue;
    port = choice === 'data' ? 0 : second;
    changes.push(`${second} ${choice}`);
  }
  return changes;
}

const open: Server = () => true;
const closed: Server = () => false;
const badMapping: Server = (port) => port !== 0;

void t.test('an inherited alternate port is given up when the host becomes reachable', async (test) => {
  const search = new SourcePortSearch('alternate');
  search.noteAddress('192.168.1.10');
  test.equal(search.reset(), 'data');
});

void t.test('the port stays during short silences, and while gossip fails too', async (t) => {
  t.same(changesWith([(_port, second) => second % 10 === 0]), []);
  t.same(changesWith([closed], false), []);
});

void t.test('a bad mapping causes one change, also if another server answers', async (t) => {
  t.same(changesWith([badMapping]), ['10 alternate']);
  t.same(changesWith([badMapping, open]), ['10 alternate']);
  const late: Server = (port, second) => port > 0 && second > 105;
  t.equal(changesWith([late, (_port, second) => second > 105]).at(-1), '110 alternate');
});

void t.test('the search returns to the data port, which a firewall may require', async (t) => {
  t.equal(changesWith([(port, second) => port === 0 && second > 315]).at(-1), '320 data');
  t.equal(changesWith([(port) => port === 0, closed]).at(-1), '60 data');
});

void t.test('a server with a closed port disturbs the others only three times', async (t) => {
  t.same(changesWith([open, closed]), ['10 alternate', '20 alternate', '30 alternate']);
});

void t.test('a host that becomes reachable returns to the data port', async (t) => {
  const search = new SourcePortSearch();
  changesWith([badMapping], true, search);
  t.same([search.reset(), search.reset()], ['data', undefined]);
});

void t.test('at a new address, the search starts from the data port', async (t) => {
  const search = new SourcePortSearch();
  for (const ip of ['192.168.0.2', '192.168.1.2']) {
    search.noteAddress(ip);
    t.same(changesWith([badMapping], true, search), ['10 alternate']);
  }
  search.noteAddress('192.168.1.2');
  t.equal(search.reset(), 'data', 'the same address keeps the other port');
});
