/** What the daemon that is not there has to tell. */
import type { Finding } from '../../../../agent/platform/base/findings/finding.ts';
import type { Identity } from '../../../../agent/cluster/identity/schemas.ts';
import type { KeyringEntry } from '../../../../agent/cluster/keyring/schemas.ts';
import type { FdbEntry, NetworkDetail, NetworkUse } from '../../../../agent/overlay/networks/schemas.ts';
import { networkSummarySchema } from '../../../../agent/overlay/networks/schemas.ts';
import type { Peer, Ping, Status } from '../../../../agent/inspect/status/schemas.ts';
import type { Winner } from '../../../../proto/view/network-table.ts';

export const OVERLAY: NetworkDetail = {
  name: 'overlay',
  vni: 4096,
  tap: 'tap0',
  mtu: 1450,
  subnet: '10.42.0.0/16',
  encrypted: false,
  peers: 2,
  macs: 3,
  gateway: '10.42.0.1',
  ipRange: '10.42.1.0/24',
  members: ['host-b', 'host-c'],
  staticPeers: [{ ip: '192.0.2.9', macs: ['02:00:00:00:00:09'] }],
};
const BARE: NetworkDetail = {
  name: 'bare',
  vni: 7,
  tap: 'tap1',
  mtu: 1450,
  encrypted: false,
  peers: 0,
  macs: 0,
  members: [],
  staticPeers: [],
};
const OPEN: NetworkDetail = { ...BARE, name: 'open', vni: 8, tap: 'tap2', subnet: 'fd00::/64' };
/** Known from other hosts only. */
const ELSEWHERE: NetworkDetail = {
  name: 'elsewhere',
  vni: 9,
  encrypted: false,
  peers: 1,
  members: ['host-c'],
  staticPeers: [],
};
/** Of both families, with a TAP here. */
export const DUAL: NetworkDetail = {
  ...OPEN,
  name: 'dual',
  vni: 10,
  tap: 'tap3',
  subnet: '10.44.0.0/16',
  gateway: '10.44.0.1',
  subnet6: 'fd44::/64',
  gateway6: 'fd44::1',
};
export const USES: NetworkUse[] = [
  {
    host: 'host-b',
    endpoints: 5,
    names: ['web 10.43.0.2', '02:42:0a:2b:00:03'],
    attached: true,
    away: false,
  },
  { host: 'host-c', endpoints: 1, names: ['db 10.43.0.9'], attached: false, away: true },
];
/** Made at run time, and in conflict. */
export const BLUE = {
  name: 'blue',
  vni: 5_000_000,
  mtu: 1450,
  subnet: '10.43.16.0/20',
  subnet6: 'fd43::/64',
  gateway: '10.43.16.1',
  gateway6: 'fd43::1',
  id: '0123456789abcdef0123456789abcdef',
  internal: true,
  policy: 'deny',
  status: 'conflict',
  encrypted: true,
  peers: 2,
  options: ['internal', 'policy=deny'],
  labels: { 'overlayd.policy': 'deny', team: 'web' },
  createdBy: 'host-b',
  configuredOn: [],
  uses: USES,
  conflicts: [{ reason: 'same-vni', message: 'two networks have one VNI', hint: 'Make one again.' }],
  members: ['host-b'],
  staticPeers: [],
} satisfies NetworkDetail;
// Not in order, so that somebody has to sort them.
export const NETWORKS: NetworkDetail[] = [OVERLAY, BARE, OPEN, ELSEWHERE, BLUE, DUAL];

export const PEERS: Peer[] = [
  {
    name: 'host-c',
    addr: '192.0.2.3:7946',
    state: 'suspect',
    sealed: false,
    session: { state: 'handshake', rekeys: 0 },
    networks: ['overlay'],
  },
  {
    name: 'host-b',
    addr: '192.0.2.2:7946',
    dataPathAddr: '198.51.100.2',
    state: 'alive',
    sealed: true,
    session: { state: 'established', ageSeconds: 42, rekeys: 1 },
    rttMs: 0.4321,
    pathMtu: 1500,
    loss: 0.025,
    path: 'direct',
    networks: ['bare', 'overlay'],
  },
  // A name that would clear the screen of whoever lists it.
  { name: 'evil\u001B[2J\nname', addr: '192.0.2.66:7946', state: 'dead', sealed: false, networks: [] },
];

export const FDB: FdbEntry[] = [
  { network: 'blue', vni: 5_000_000, mac: '02:42:0a:2b:10:02', ips: [], owner: 'host-b', local: false },
  {
    network: 'overlay',
    vni: 4096,
    mac: '02:42:0a:2a:02:02',
    ips: ['10.42.2.2', 'fd00::2'],
    owner: 'host-b',
    vtep: '198.51.100.2',
    local: false,
    name: 'web',
  },
  { network: 'overlay', vni: 4096, mac: '02:00:00:00:00:09', ips: [], vtep: '192.0.2.9', local: false },
  {
    network: 'bare',
    vni: 7,
    mac: '02:42:0a:2a:01:02',
    ips: ['10.42.1.2'],
    owner: 'host-a',
    local: true,
  },
];

export const KEYRING: KeyringEntry[] = [
  {
    fingerprint: '3f1c000000000001',
    bits: 256,
    origin: 'rotated',
    state: 'primary',
    missing: [],
    primaryOf: ['host-b'],
  },
  {
    fingerprint: 'a9d0000000000002',
    bits: 128,
    origin: 'hand',
    state: 'next',
    missing: ['host-c'],
    primaryOf: [],
  },
  {
    fingerprint: '0b77000000000003',
    bits: 256,
    origin: 'file',
    state: 'leaving',
    missing: [],
    primaryOf: [],
  },
];

const REVOKED = { by: 'host-b', at: '2026-11-29T12:00:00.000Z', as: 'revoked' } as const;
export const IDENTITIES: Identity[] = [
  {
    name: 'host-a',
    fingerprint: '00000000000000000000000000000001',
    key: 'AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAE=',
    known: 'self',
    state: 'pinned',
    admin: true,
  },
  {
    name: 'host-b',
    fingerprint: '00000000000000000000000000000002',
    key: 'AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAI=',
    known: 'first-sight',
    state: 'pinned',
    disputed: [{ ...REVOKED, by: 'host-c' }],
  },
  {
    name: 'host-c',
    fingerprint: '00000000000000000000000000000003',
    key: 'AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAM=',
    known: 'revocation',
    state: 'revoked',
    revoked: REVOKED,
  },
];

export const STATUS: Status = {
  node: 'host-a',
  version: '0.1.0',
  ready: true,
  cluster: { access: 'keyring' },
  priority: { nice: -10 },
  uptimeSeconds: 93_784.5,
  advertiseAddr: '192.0.2.1',
  dataPathAddr: '198.51.100.1',
  gossipPort: 7946,
  dataPort: 4789,
  io: 'batch',
  ioUring: true,
  workers: 1,
  fastPath: { mode: 'on', wanted: 'on', reason: 'as configured', entries: 12, frames: 48_211 },
  peers: { alive: 1, suspect: 1, dead: 1, left: 0 },
  down: [],
  blocked: [],
  networks: NETWORKS.map((network) => networkSummarySchema.parse(network)),
  frames: { fromTap: 10, toTap: 20, fromTunnel: 21, toTunnel: 9 },
  drops: { 'unknown-vni': 3, 'bad-length': 0 },
  transientDrops: {},
  identity: '5be1000000000003',
  gossipEncryption: {
    mode: 'required',
    primary: '3f1c000000000001',
    keys: 3,
    next: 'a9d0000000000002',
    waitingFor: ['host-c'],
  },
};

export const FINDINGS: Finding[] = [
  {
    check: 'data-port',
    severity: 'error',
    what: 'UDP 4789 of host-b (198.51.100.2:4789) does not answer: no traffic passes',
    cure: 'Open UDP 4789 to 198.51.100.2 in firewalls and security groups.',
  },
  { check: 'peer', severity: 'warn', what: 'evil\u001B[2J\nname (192.0.2.66) is down' },
  { check: 'kernel', severity: 'info', what: 'kernel 6.1 lacks USO', cure: 'Linux 6.2 or newer has it.' },
];

/** Answers of a daemon, and what a test may turn. */
const CLAIMED = { sinceMs: 1, isAssigned: true };
export const NAMED: readonly Winner[] = [
  {
    owner: 'host-a',
    held: false,
    ips: [{ ip: '10.42.0.2', ...CLAIMED }],
    name: 'shop-web-1',
    aliases: ['web', '0123456789ab'],
    ports: [{ protocol: 6, hostPort: 8080, port: 80, count: 1 }],
  },
  {
    owner: 'host-b',
    held: true,
    ips: [
      { ip: '10.42.1.2', ...CLAIMED },
      { ip: 'fd00::2', ...CLAIMED },
    ],
    name: 'shop-web-2',
    aliases: ['web'],
    ports: [{ protocol: 17, hostPort: 5000, port: 6000, count: 3, hostIp: '2001:db8::1' }],
  },
  {
    owner: 'host-c',
    held: false,
    ips: [{ ip: '10.42.2.2', ...CLAIMED }],
    name: 'shop-web-3',
    aliases: ['web'],
    role: { health: 'draining', isRoundRobin: false, isLabelled: false, sinceMs: 0 },
  },
  { owner: 'host-b', held: false, ips: [], name: '\u001b[31mred' },
];

/** Its data port is blocked. */
export const PING: Ping = {
  name: 'host-b',
  gossip: { addr: '192.0.2.2:7946', rttMs: 0.4 },
  data: { addr: '192.0.2.2:4789', state: 'silent' },
  relay: 'host-c',
};
