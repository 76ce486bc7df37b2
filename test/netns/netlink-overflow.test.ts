/** Netlink watches go on after their socket has overflowed, and the state that they missed is read again. */
import { readFileSync } from 'node:fs';
import { ipBatch, until } from '../../agent/demo/process.ts';
import { KernelWatch } from '../../agent/overlay/gateway/kernel-watch.ts';
import { RTMGRP_LINK, watchNetlink } from '../../agent/platform/io/netlink.ts';
import { limitTapChildren } from '../../agent/platform/io/tap-children.ts';
import { testbedFor } from './cluster.ts';
import { enter } from './entered.ts';
import { netnsTest } from './guard.ts';

/** A message about an interface takes more than this of a socket's buffer. */
const MESSAGE_BYTES = 512;
const SEGMENTS = 44;

netnsTest('netlink watches survive an overflow', [], async (t) => {
  const host = testbedFor(t).testbed.addHost();
  host.ip('tuntap', 'add', 'tap0', 'mode', 'tap');
  const bufferBytes = Number(readFileSync('/proc/sys/net/core/rmem_default', 'utf8'));
  enter(t, host);
  let overflows = 0;
  const kernel = new KernelWatch();
  let changes = 0;
  kernel.changed.watch(() => void changes++);
  const stops = [
    limitTapChildren(new Map([[Number.parseInt(host.ip('-o', 'link', 'show', 'tap0')), SEGMENTS]])),
    watchNetlink(RTMGRP_LINK, (bytes) => void (overflows += Number(bytes.length === 0))),
    () => kernel.close(),
  ];
  t.teardown(() => {
    for (const stop of stops) stop?.();
  });
  const isLimited = (name: string): boolean =>
    host.ip('-d', 'link', 'show', name).includes(`gso_max_segs ${SEGMENTS} `);

  // The commands block this thread, so nothing reads the sockets meanwhile.
  const storm = Array.from({ length: bufferBytes / MESSAGE_BYTES }, (_, i) => `link set lo mtu ${2_000 + i}`);
  for (const round of [1, 2]) {
    ipBatch([...storm, `link add link tap0 name missed${round} type macvlan`], host.namespace);
    await until('the overflow is reported', 5_000, () => overflows === round);
    await until('the interface whose message was lost is limited', 5_000, () => isLimited(`missed${round}`));

    const seen = changes;
    host.ip('link', 'add', 'link', 'tap0', 'name', `later${round}`, 'type', 'macvlan');
    await until('a later interface is limited', 5_000, () => isLimited(`later${round}`));
    await until('the gateway learns of a later change', 5_000, () => changes !== seen);
    t.pass(`the watches work after overflow ${round}`);
  }
});
