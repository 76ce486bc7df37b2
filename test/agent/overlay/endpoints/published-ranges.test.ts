import t from 'tap';
import { publishedRanges } from '../../../../agent/overlay/endpoints/published-ranges.ts';

void t.test('neighbouring ports with neighbouring targets are one range', (test) => {
  const tcp = { protocol: 'tcp' } as const;
  test.strictSame(
    publishedRanges([
      { ...tcp, hostPort: 8002, port: 82 },
      { ...tcp, hostPort: 8000, port: 80 },
      { ...tcp, hostPort: 8001, port: 81 },
      { ...tcp, hostPort: 8003, port: 80 },
      { protocol: 'udp', hostPort: 8001, port: 81 },
      { ...tcp, hostPort: 8004, port: 81, hostIp: '192.0.2.1' },
    ]),
    [
      { protocol: 6, hostPort: 8000, port: 80, count: 3 },
      { protocol: 17, hostPort: 8001, port: 81, count: 1 },
      { protocol: 6, hostPort: 8003, port: 80, count: 1 },
      { protocol: 6, hostPort: 8004, port: 81, count: 1, hostIp: '192.0.2.1' },
    ],
  );
  test.end();
});
