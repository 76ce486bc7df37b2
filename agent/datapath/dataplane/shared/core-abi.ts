/** The interface of the packet core. Generated from core-wasm/ by "npm run abi". */

// core-wasm/formats/relay.ts
export const RELAY_MASK = 96;

// core-wasm/formats/vnet.ts
export const VNET_NEEDS_CSUM = 1;
export const VNET_SIZE = 12;

// core-wasm/formats/vxlan.ts
export const VXLAN_FLAG_VNI = 8;
export const VXLAN_SIZE = 8;

// core-wasm/memory/config.ts
export const CONFIG_AGEING_SECONDS = 1;
export const CONFIG_BROADCAST_PPS = 6;
export const CONFIG_LEARN_PPS = 3;
export const CONFIG_PROBE_PPS = 8;
export const CONFIG_PUNT_PPS = 5;
export const CONFIG_REFLECT_UNKNOWN = 4;
export const CONFIG_RELAY_PPS = 9;
export const CONFIG_STARTING = 10;
export const CONFIG_TOO_BIG_PPS = 7;
export const CONFIG_UNKNOWN_PPS = 2;

// core-wasm/memory/counters.ts
export const COUNTER_FROM_TAP = 0;
export const COUNTER_FROM_TAP_BYTES = 1;
export const COUNTER_TO_TAP = 2;
export const COUNTER_TO_TAP_BYTES = 3;
export const COUNTER_FROM_TUNNEL = 4;
export const COUNTER_FROM_TUNNEL_BYTES = 5;
export const COUNTER_TO_TUNNEL = 6;
export const COUNTER_TO_TUNNEL_BYTES = 7;
export const COUNTER_SENT = 8;
export const COUNTER_DELIVERED = 9;
export const COUNTER_ANSWERED = 10;
export const COUNTER_PUNTED = 11;
export const COUNTER_CUT = 12;
export const COUNTER_COALESCED = 13;
export const COUNTER_UNKNOWN_UNICAST = 14;
export const COUNTER_COPIES_LOST = 15;
export const COUNTER_MACS_LEARNED = 16;
export const COUNTER_MACS_MOVED = 17;
export const COUNTER_MACS_EXPIRED = 18;
export const COUNTER_IPS_LEARNED = 19;
export const COUNTER_COMMANDS = 20;
export const COUNTER_COMMANDS_FAILED = 21;
export const COUNTER_SEALED = 22;
export const COUNTER_OPENED = 23;
export const COUNTER_TOO_BIG_TOLD = 24;
export const COUNTER_SHRUNK = 25;
export const COUNTER_RELAYED = 26;
export const COUNTER_RELAYED_BYTES = 27;
export const COUNTER_FLOWS = 28;
export const COUNTER_FLOWS_EVICTED = 29;
export const COUNTER_BALANCED = 30;
export const COUNTER_FAST_PATH = 31;
export const COUNTER_FAST_PATH_BYTES = 32;
export const COUNTER_CACHE_WRITTEN = 33;
export const COUNTER_CACHE_INVALIDATED = 34;
export const COUNTER_CACHE_REFUSED = 35;
export const COUNTER_CACHE_FULL = 36;
export const COUNTER_CONNECTIONS_EVICTED = 37;
export const COUNTER_TAP_PAUSES = 38;
export const COUNTER_ERRORS_OMITTED = 39;

// core-wasm/memory/layout.ts
export const BACKEND_MAX = 65536;
export const BATCH_SIZE = 34734080;
export const BINDING_BASE = 130961408;
export const BINDING_IPS = 16;
export const BINDING_SIZE = 536;
export const CACHE_ENTRY_BASE = 147914752;
export const CACHE_HEADER = 147849216;
export const CACHE_LIST = 140792320;
export const CAPTURE_HEAD = 6276;
export const CAPTURE_LOST = 6280;
export const CAPTURE_RING = 136876032;
export const CAPTURE_SIZE = 256;
export const CAPTURE_SLOTS = 8192;
export const CAPTURE_TAIL = 6336;
export const COMMAND_HEAD = 4352;
export const COMMAND_RING = 16384;
export const COMMAND_SIZE = 64;
export const COMMAND_SLOTS = 4096;
export const COMMAND_TAIL = 4416;
export const CONNECTION_BASE = 205717504;
export const CONNECTION_HEADER_SIZE = 8192;
export const CONNECTION_KERNEL_ROWS = 205717704;
export const COUNTER_BASE = 8192;
export const DATA_PORT_TABLE = 8;
export const DECRYPT_TABLE = 78848000;
export const DROP_BASE = 10240;
export const ENCRYPT_TABLE = 77799424;
export const EVENTS_LOST = 4148;
export const EVENT_HEAD = 4480;
export const EVENT_RING = 278528;
export const EVENT_SIZE = 64;
export const EVENT_SLOTS = 8192;
export const EVENT_TAIL = 4544;
export const FDB_BASE = 2260992;
export const FDB_ENTRY_SIZE = 16;
export const FDB_SCRATCH = 96079872;
export const FDB_SLOTS = 2097152;
export const FURTHER_BATCHES = 239280128;
export const GATEWAY_BASE = 133156864;
export const GATEWAY_SIZE = 40;
export const HOST_NETWORK = 1023;
export const HOST_PORT = 4095;
export const JOB_SIZE = 64;
export const KERNEL_FIN_BASE = 161611776;
export const KERNEL_ROW_BASE = 156368896;
export const LAYOUT_END = 239280128;
export const NEIGHBOUR_BASE = 35815424;
export const NEIGHBOUR_SIZE = 32;
export const NEIGHBOUR_SLOTS = 262144;
export const NETWORK_MAX = 1024;
export const OUT_MAX = 8192;
export const OUT_RECORD_SIZE = 64;
export const OUT_TABLE = 77275136;
export const PEER_BASE = 1097728;
export const PEER_MAX = 4096;
export const PEER_SIZE = 128;
export const POLICY_BASE = 167248000;
export const POLICY_CONNECTION_BASE = 188874752;
export const POLICY_CONNECTION_END = 205660160;
export const POLICY_SIZE = 128;
export const PORT_MAX = 4096;
export const PUNT_HEAD = 5952;
export const PUNT_PORT = 4094;
export const PUNT_RING = 130879488;
export const PUNT_SIZE = 320;
export const PUNT_SLOTS = 256;
export const PUNT_TAIL = 6016;
export const REPLY_GROWTH = 48;
export const RX_CONTROL_BASE = 48431872;
export const RX_CONTROL_SIZE = 64;
export const RX_DATA_BASE = 48432512;
export const RX_DATA_SIZE = 65536;
export const RX_NAME_BASE = 48431616;
export const RX_NAME_SIZE = 32;
export const RX_TABLE = 48431104;
export const RX_VLEN = 8;
export const SERVICE_BASE = 133599232;
export const SERVICE_MAX = 16384;
export const SERVICE_SIZE = 64;
export const SESSION_BASE = 112857088;
export const SESSION_MAX = 8192;
export const SESSION_SIZE = 128;
export const SINGLE_TABLE = 78913536;
export const STATE_BOOT_MS = 4212;
export const STATE_BOOT_SECONDS = 6208;
export const STATE_CACHE_COUNT = 4220;
export const STATE_CAPTURE = 6272;
export const STATE_CONFIG = 4224;
export const STATE_FDB_BITS = 4152;
export const STATE_FDB_VERSION = 4164;
export const STATE_NOW_MS = 4120;
export const STATE_SERVICES = 6212;
export const SUBNET_MAX = 16384;
export const TAP_SLOTS = 64;
export const TAP_SLOT_BASE = 44204032;
export const TAP_SLOT_SIZE = 66048;
export const TURN_BASE = 156303360;
export const TX_ARENA_BASE = 58396672;
export const TX_ARENA_SIZE = 2097152;
export const TX_MESSAGES = 8192;
export const TX_SLACK = 256;
export const TX_SOCKETS = 9;
export const VERDICTS_LOST = 7236;
export const VERDICT_HEAD = 7232;
export const VERDICT_RING = 185188480;
export const VERDICT_SIZE = 64;
export const VERDICT_SLOTS = 8192;
export const VERDICT_TAIL = 7296;

// core-wasm/memory/reason.ts
export const REASON_NONE = 0;
export const REASON_TRUNCATED = 1;
export const REASON_OVERSIZE = 2;
export const REASON_BAD_OFFLOAD = 3;
export const REASON_BAD_SOURCE = 4;
export const REASON_LINK_LOCAL = 5;
export const REASON_NO_PORT = 6;
export const REASON_ARP_MISMATCH = 7;
export const REASON_SOURCE_PINNED = 8;
export const REASON_MAC_QUOTA = 9;
export const REASON_LEARN_RATE = 10;
export const REASON_FDB_FULL = 11;
export const REASON_SAME_PORT = 12;
export const REASON_UNKNOWN_RATE = 13;
export const REASON_NO_DESTINATION = 14;
export const REASON_NO_PEER = 15;
export const REASON_TOO_BIG = 16;
export const REASON_TX_FULL = 17;
export const REASON_OUT_FULL = 18;
export const REASON_NOT_A_MEMBER = 19;
export const REASON_BAD_VXLAN = 20;
export const REASON_UNKNOWN_VNI = 21;
export const REASON_SPLIT_HORIZON = 22;
export const REASON_SEND_FAILED = 23;
export const REASON_SEND_BUSY = 24;
export const REASON_WRITE_FAILED = 25;
export const REASON_WRITE_BUSY = 26;
export const REASON_NO_SESSION = 27;
export const REASON_BAD_SEAL = 28;
export const REASON_REPLAY = 29;
export const REASON_CLEAR_REFUSED = 30;
export const REASON_SEALED_REFUSED = 31;
export const REASON_PUNT_RATE = 32;
export const REASON_STORM_LIMIT = 33;
export const REASON_GUARD_MAC = 34;
export const REASON_GUARD_IP = 35;
export const REASON_GUARD_RA = 36;
export const REASON_GUARD_DHCP = 37;
export const REASON_TRAPPED = 38;
export const REASON_ARP_NO_ADDRESS = 39;
export const REASON_RELAY_UNKNOWN = 40;
export const REASON_RELAY_REFUSED = 41;
export const REASON_RELAY_LOOP = 42;
export const REASON_RELAY_RATE = 43;
export const REASON_GUARD_GATEWAY = 44;
export const REASON_NOT_ROUTED = 45;
export const REASON_FLOW_RATE = 46;
export const REASON_NO_MEMBER = 47;
export const REASON_FLOWS_FULL = 48;
export const REASON_MEMBER_REFUSED = 49;
export const REASON_MEMBER_GONE = 50;
export const REASON_PORTS_IN_USE = 51;
export const REASON_CONGESTION = 52;
export const REASON_FAST_PATH_REFUSED = 53;
export const REASON_BAD_PROBE = 54;
export const REASON_POLICY_IN = 55;
export const REASON_POLICY_OUT = 56;
export const REASON_POLICY_PENDING = 57;
export const REASON_POLICY_SPOOFED = 58;
export const REASON_ROUTER_UNENCRYPTED = 59;
export const REASON_BACKLOG_FULL = 60;
export const REASON_NOT_GRANTED = 61;

// core-wasm/pipeline/from-punt.ts
export const PUNT_HEADER_SIZE = 32;

// core-wasm/rings/capture.ts
export const CAPTURE_ALL = 1;
export const CAPTURE_COPIED = 8;
export const CAPTURE_FIRST_NETWORK = 2;
export const CAPTURE_FRAME = 16;
export const CAPTURE_IS_FROM_PEER = 14;
export const CAPTURE_LENGTH = 4;
export const CAPTURE_NETWORK = 12;
export const CAPTURE_NOTHING = 0;
export const CAPTURE_REASON = 10;
export const CAPTURE_TIME = 0;

// core-wasm/rings/encrypted.ts
export const AAD_LENGTH_AT = 11;
export const AAD_SIZE = 13;
export const DECRYPT_AAD = 24;
export const DECRYPT_BYTES = 12;
export const DECRYPT_OK = 1;
export const DECRYPT_STATUS = 16;
export const ENCRYPTED_COUNTER_SIZE = 8;
export const ENCRYPTED_HEADER_SIZE = 16;
export const ENCRYPTED_TAG_SIZE = 16;
export const ENCRYPT_AAD = 32;
export const ENCRYPT_BYTES = 20;
export const ENCRYPT_DATAGRAMS = 16;
export const ENCRYPT_LAST_AAD = 48;
export const ENCRYPT_LAST_BYTES = 24;
export const ENCRYPT_STRIDE = 12;
export const JOB_START = 8;
export const TYPE_ENCRYPTED = 4;

// core-wasm/rings/event.ts
export const CLAIM_ANNOUNCED = 2;
export const CLAIM_NONE = 0;
export const CLAIM_STATED = 1;
export const EVENT_COMMAND_FAILED = 4;
export const EVENT_GATEWAY_CLAIMED = 10;
export const EVENT_IP_CONFIRMED = 9;
export const EVENT_IP_LEARNED = 3;
export const EVENT_MAC_EXPIRED = 2;
export const EVENT_MAC_LEARNED = 1;
export const EVENT_PUNTED = 6;
export const EVENT_REFUSED = 7;
export const EVENT_SESSION_RECEIVED = 5;
export const EVENT_TRAFFIC = 8;

// core-wasm/rings/out.ts
export const OUT_FRAMES = 4;
export const OUT_IOVECS = 12;
export const OUT_IOVEC_COUNT = 2;
export const OUT_PORT = 0;

// core-wasm/rings/punt.ts
export const PUNT_COPIED = 0;
export const PUNT_LENGTH = 316;
export const PUNT_MESSAGE = 32;
export const PUNT_NAME = 4;
export const PUNT_NAME_LENGTH = 2;
export const PUNT_RELAY = 318;

// core-wasm/rings/transmit.ts
export const MAX_SEGMENTS = 64;

// core-wasm/rings/verdict.ts
export const CAUSE_NO_RULE = 2;
export const CAUSE_OPEN = 0;
export const CAUSE_PENDING = 3;
export const CAUSE_RULE = 1;
export const CAUSE_STATIC_PEER = 4;
export const VERDICT_ALLOWED = 0;
export const VERDICT_AUDITED = 1;
export const VERDICT_DENIED = 2;

// core-wasm/rows/commands.ts
export const PORT_NEW = 16;

// core-wasm/rows/records.ts
export const OP_NETWORK_PUT = 1;
export const OP_NETWORK_DEL = 2;
export const OP_PORT_PUT = 3;
export const OP_PORT_DEL = 4;
export const OP_BINDING_IP = 17;
export const OP_BINDING_PUT = 18;
export const OP_BINDING_DEL = 19;
export const OP_PEER_PUT = 5;
export const OP_PEER_DEL = 6;
export const OP_PEER_RELAY = 20;
export const OP_SESSION_VNI = 41;
export const OP_SESSION_PUT = 14;
export const OP_SESSION_LIMIT = 42;
export const OP_SESSION_USE = 15;
export const OP_SESSION_DEL = 16;
export const OP_FLOOD_PUT = 7;
export const OP_FLOOD_DEL = 8;
export const OP_FDB_PUT = 9;
export const OP_FDB_DEL = 10;
export const OP_NEIGHBOUR_PUT = 11;
export const OP_NEIGHBOUR_DEL = 12;
export const OP_GATEWAY_PUT = 22;
export const OP_GATEWAY_DEL = 23;
export const OP_SUBNET_PUT = 28;
export const OP_SUBNET_DEL = 29;
export const OP_SERVICE_PUT = 24;
export const OP_SERVICE_DEL = 25;
export const OP_BACKEND_PUT = 26;
export const OP_BACKEND_DEL = 27;
export const OP_CACHE_START = 30;
export const OP_CACHE_PORT = 31;
export const OP_CACHE_PEER = 32;
export const OP_CACHE_FLUSH = 33;
export const OP_POLICY_RULE = 34;
export const OP_POLICY_PUT = 35;
export const OP_POLICY_RENEW = 36;
export const OP_POLICY_DEL = 37;
export const OP_SET_MEMBER = 38;
export const OP_ANNOUNCE = 21;
export const OP_SOLICIT = 39;
export const OP_RETRY = 40;
export const OP_CONFIG = 13;

// core-wasm/tables/address-set.ts
export const OWNER_ANY = 2;
export const OWNER_EXCEPTION = 1;
export const OWNER_HOST_LINK = 4;
export const OWNER_LOCAL = 3;
export const OWNER_NONE = 0;
export const OWNER_PEER = 5;
export const SET_HOST_LINK = 0;

// core-wasm/tables/backend.ts
export const BACKEND_DRAINING = 1;
export const BACKEND_SPARE = 2;
export const SERVICE_BACKENDS_MAX = 256;

// core-wasm/tables/binding.ts
export const BINDING_FORMER_RANGE = 2;
export const BINDING_UNGUARDED = 1;

// core-wasm/tables/connection.ts
export const CONNECTION_HOST = 40;
export const CONNECTION_ROW_SIZE = 64;
export const CONNECTION_SECRETS = 48;
export const CONNECTION_VERSION = 2;

// core-wasm/tables/connection-state.ts
export const CONNECTION_ANSWERED = 4;
export const CONNECTION_BALANCED = 32;
export const CONNECTION_KIND = 36;
export const CONNECTION_PORTS_AT = 32;
export const CONNECTION_REMOTE = 16;
export const CONNECTION_STATE = 60;

// core-wasm/tables/connection-time.ts
export const CONNECTION_LAST_BALANCED = 68;
export const CONNECTION_LAST_SEEN = 64;

// core-wasm/tables/egress.ts
export const SET_EGRESS = 1;

// core-wasm/tables/fdb.ts
export const FDB_DESTINATION = 8;
export const FDB_FLAGS = 10;
export const FDB_LEARNED = 4;
export const FDB_LIMIT = 1048576;
export const FDB_LOCAL = 1;
export const FDB_STATIC = 2;

// core-wasm/tables/flow-cache/layout.ts
export const CACHE_HEADER_SIZE = 4096;
export const CACHE_ENTRIES = 32768;
export const CACHE_ENTRY_SIZE = 256;
export const TURNS = 8192;
export const TURN_SIZE = 8;
export const HEADER_SECRET = 0;
export const HEADER_FACTOR = 8;
export const HEADER_LEASE = 16;
export const LEASE_SECONDS = 30;
export const HEADER_LAST_STAMP = 64;
export const HEADER_LEASE_ENDED = 72;
export const HEADER_LEASE_FROZEN = 76;
export const KEY_ORIGIN = 0;
export const KEY_VNI = 16;
export const KEY_FROM_PEER = 16777216;
export const KEY_PROTOCOL = 20;
export const KEY_ETHERNET = 24;
export const KEY_ADDRESSES = 40;
export const KEY_PORTS = 72;
export const KEY_SCOPE = 76;
export const KEY_SIZE = 80;
export const SCOPE_EXACT = 0;
export const SCOPE_PAIR = 1;
export const SCOPE_REPLY = 2;
export const SCOPE_REQUEST = 3;
export const SCOPE_CHOICE = 4;
export const ENTRY_STAMP = 80;
export const ENTRY_ACTION = 88;
export const ACTION_SIZE = 80;
export const ACTION_OUTPUT = 88;
export const ACTION_EDITS = 89;
export const ACTION_MAX_FRAME = 90;
export const ACTION_TARGET = 92;
export const ACTION_PEER = 96;
export const ACTION_TAP = 96;
export const ACTION_MAX_VETH_FRAME = 100;
export const ACTION_TURN = 96;
export const ACTION_MACS = 112;
export const ACTION_MAX_MSS = 124;
export const ANY_MSS = 65535;
export const ACTION_PORT_FLIP = 126;
export const ACTION_ADDRESSES = 128;
export const ACTION_PORTS = 160;
export const ACTION_VNI = 164;
export const TO_VETH = 1;
export const TO_TAP = 2;
export const TO_PEER = 3;
export const EDIT_TTL = 1;
export const EDIT_NAT = 2;
export const EDIT_MACS = 4;
export const EDIT_SERVICE = 8;
export const EDIT_FROM_CLIENT = 16;
export const EDIT_TO_CLIENT = 32;
export const ENTRY_ACKNOWLEDGEMENT = 228;
export const ENTRY_FRAMES = 232;
export const ENTRY_BYTES = 240;
export const ENTRY_OPENINGS = 248;

// core-wasm/tables/flow-cache/quota.ts
export const CACHE_PORT_QUOTA = 8192;

// core-wasm/tables/gateway.ts
export const FROM_PEER_MAC_LOW = 1442840579;
export const GATEWAY_EGRESS = 1;
export const GATEWAY_HAIRPIN = 8;
export const GATEWAY_INTERNAL = 16;
export const GATEWAY_RESERVED = 2;
export const GATEWAY_ROUTED = 4;
export const HOST_MAC_LOW = 1442840578;
export const ROUTER_MAC_HIGH = 591;
export const ROUTER_MAC_LOW = 1442840577;

// core-wasm/tables/kernel-rows/layout.ts
export const KERNEL_ROWS = 65536;
export const KERNEL_ROW_SIZE = 80;
export const ROW_FACTOR_HIGH = 2654435769;
export const ROW_FACTOR_LOW = 2135587861;
export const PORT_FLIP = 256;
export const PORT_HIGH = 128;
export const ROW_WRITERS = 0;
export const ROW_SEALED = 1;
export const ROW_HELD_PORT = 2;
export const ALL_PORTS = 1;
export const ROW_VERSION = 4;
export const ROW_CLIENT = 8;
export const ROW_SERVICE = 24;
export const ROW_BACKEND = 40;
export const ROW_VNI = 56;
export const ROW_PORTS = 60;
export const ROW_BACKEND_PORTS = 64;
export const ROW_POSITION = 68;
export const ROW_CLIENT_FLAGS = 69;
export const ROW_SERVER_FLAGS = 70;
export const ROW_SEEN = 72;
export const ROW_TIME_SHIFT = 24;
export const ROW_IDLE_MAX = 3278;
export const ROW_CLIENT_FIN_ACKED = 76;
export const ROW_SERVER_FIN_ACKED = 77;
export const FINS_SIZE = 8;
export const FINS_CLIENT = 0;
export const FINS_SERVER = 4;

// core-wasm/tables/neighbour.ts
export const NEIGHBOUR_LOCAL = 2;
export const NEIGHBOUR_STALE = 8;

// core-wasm/tables/network.ts
export const NETWORK_ENCRYPTED = 2;
export const NETWORK_SUPPRESS = 1;

// core-wasm/tables/peer.ts
export const PEER_ACROSS_ROUTER = 2;
export const PEER_LEARN = 1;
export const PEER_RX_BYTES = 72;
export const PEER_RX_FRAMES = 64;
export const PEER_TX_BYTES = 88;
export const PEER_TX_FRAMES = 80;
export const PEER_UNICAST_MARK = 28;

// core-wasm/tables/policy.ts
export const POLICY_AUDIT = 8;
export const POLICY_DELAYS_SYN = 32;
export const POLICY_EGRESS = 2;
export const POLICY_INGRESS = 1;
export const POLICY_PENDING = 4;
export const POLICY_REFUSES_STATIC_PEERS = 16;
export const POLICY_REJECTS = 64;
export const RULE_HAIRPIN = 4;
export const RULE_HAS_SET = 2;
export const RULE_INGRESS = 1;
export const RULE_RUNNING = 8;

// core-wasm/tables/policy-connection.ts
export const CONNECTION_ENDPOINT = 40;
export const POLICY_CONNECTION_VERSION = 1;

// core-wasm/tables/port.ts
export const PORT_OFFLOAD = 2;
export const PORT_REFLECT = 1;
export const PORT_STRICT_MTU = 32;
export const PORT_USO = 4;

// core-wasm/tables/service.ts
export const SERVICE_CONNECTIONS = 40;
export const SERVICE_NETWORK = 16;

// core-wasm/tables/session.ts
export const SESSION_HIGHEST = 40;
export const SESSION_SENT = 32;

// core-wasm/tables/verdict-sums.ts
export const POLICY_LOST = 32;
export const REPORT_ACTIVE = 4;
export const REPORT_ANSWERED = 1;
export const REPORT_CHANGED = 2;
export const REPORT_NEW = 0;
export const REPORT_SUM = 3;
export const VERDICT_ANSWERS_AT = 52;
export const VERDICT_CAUSE_AT = 42;
export const VERDICT_COUNT_AT = 48;
export const VERDICT_IS_INBOUND_AT = 46;
export const VERDICT_NETWORK_AT = 56;
export const VERDICT_PORT_AT = 44;
export const VERDICT_REPORT_AT = 47;
export const VERDICT_RULE_AT = 40;
export const VERDICT_TICKET_AT = 60;
export const VERDICT_VERDICT_AT = 43;

export type ReasonName = 'none' | 'truncated' | 'oversize' | 'bad-offload' | 'bad-source' | 'link-local' | 'no-port' | 'arp-mismatch' | 'source-pinned' | 'mac-quota' | 'learn-rate' | 'fdb-full' | 'same-port' | 'unknown-rate' | 'no-destination' | 'no-peer' | 'too-big' | 'tx-full' | 'out-full' | 'not-a-member' | 'bad-vxlan' | 'unknown-vni' | 'split-horizon' | 'send-failed' | 'send-busy' | 'write-failed' | 'write-busy' | 'no-session' | 'bad-seal' | 'replay' | 'clear-refused' | 'sealed-refused' | 'punt-rate' | 'storm-limit' | 'guard-mac' | 'guard-ip' | 'guard-ra' | 'guard-dhcp' | 'trapped' | 'arp-no-address' | 'relay-unknown' | 'relay-refused' | 'relay-loop' | 'relay-rate' | 'guard-gateway' | 'not-routed' | 'flow-rate' | 'no-member' | 'flows-full' | 'member-refused' | 'member-gone' | 'ports-in-use' | 'congestion' | 'fast-path-refused' | 'bad-probe' | 'policy-in' | 'policy-out' | 'policy-pending' | 'policy-spoofed' | 'router-unencrypted' | 'backlog-full' | 'not-granted';
export const REASON_NAMES: Readonly<Record<number, ReasonName>> = {
  [REASON_NONE]: 'none',
  [REASON_TRUNCATED]: 'truncated',
  [REASON_OVERSIZE]: 'oversize',
  [REASON_BAD_OFFLOAD]: 'bad-offload',
  [REASON_BAD_SOURCE]: 'bad-source',
  [REASON_LINK_LOCAL]: 'link-local',
  [REASON_NO_PORT]: 'no-port',
  [REASON_ARP_MISMATCH]: 'arp-mismatch',
  [REASON_SOURCE_PINNED]: 'source-pinned',
  [REASON_MAC_QUOTA]: 'mac-quota',
  [REASON_LEARN_RATE]: 'learn-rate',
  [REASON_FDB_FULL]: 'fdb-full',
  [REASON_SAME_PORT]: 'same-port',
  [REASON_UNKNOWN_RATE]: 'unknown-rate',
  [REASON_NO_DESTINATION]: 'no-destination',
  [REASON_NO_PEER]: 'no-peer',
  [REASON_TOO_BIG]: 'too-big',
  [REASON_TX_FULL]: 'tx-full',
  [REASON_OUT_FULL]: 'out-full',
  [REASON_NOT_A_MEMBER]: 'not-a-member',
  [REASON_BAD_VXLAN]: 'bad-vxlan',
  [REASON_UNKNOWN_VNI]: 'unknown-vni',
  [REASON_SPLIT_HORIZON]: 'split-horizon',
  [REASON_SEND_FAILED]: 'send-failed',
  [REASON_SEND_BUSY]: 'send-busy',
  [REASON_WRITE_FAILED]: 'write-failed',
  [REASON_WRITE_BUSY]: 'write-busy',
  [REASON_NO_SESSION]: 'no-session',
  [REASON_BAD_SEAL]: 'bad-seal',
  [REASON_REPLAY]: 'replay',
  [REASON_CLEAR_REFUSED]: 'clear-refused',
  [REASON_SEALED_REFUSED]: 'sealed-refused',
  [REASON_PUNT_RATE]: 'punt-rate',
  [REASON_STORM_LIMIT]: 'storm-limit',
  [REASON_GUARD_MAC]: 'guard-mac',
  [REASON_GUARD_IP]: 'guard-ip',
  [REASON_GUARD_RA]: 'guard-ra',
  [REASON_GUARD_DHCP]: 'guard-dhcp',
  [REASON_TRAPPED]: 'trapped',
  [REASON_ARP_NO_ADDRESS]: 'arp-no-address',
  [REASON_RELAY_UNKNOWN]: 'relay-unknown',
  [REASON_RELAY_REFUSED]: 'relay-refused',
  [REASON_RELAY_LOOP]: 'relay-loop',
  [REASON_RELAY_RATE]: 'relay-rate',
  [REASON_GUARD_GATEWAY]: 'guard-gateway',
  [REASON_NOT_ROUTED]: 'not-routed',
  [REASON_FLOW_RATE]: 'flow-rate',
  [REASON_NO_MEMBER]: 'no-member',
  [REASON_FLOWS_FULL]: 'flows-full',
  [REASON_MEMBER_REFUSED]: 'member-refused',
  [REASON_MEMBER_GONE]: 'member-gone',
  [REASON_PORTS_IN_USE]: 'ports-in-use',
  [REASON_CONGESTION]: 'congestion',
  [REASON_FAST_PATH_REFUSED]: 'fast-path-refused',
  [REASON_BAD_PROBE]: 'bad-probe',
  [REASON_POLICY_IN]: 'policy-in',
  [REASON_POLICY_OUT]: 'policy-out',
  [REASON_POLICY_PENDING]: 'policy-pending',
  [REASON_POLICY_SPOOFED]: 'policy-spoofed',
  [REASON_ROUTER_UNENCRYPTED]: 'router-unencrypted',
  [REASON_BACKLOG_FULL]: 'backlog-full',
  [REASON_NOT_GRANTED]: 'not-granted',
};

export type CounterName = 'from-tap' | 'from-tap-bytes' | 'to-tap' | 'to-tap-bytes' | 'from-tunnel' | 'from-tunnel-bytes' | 'to-tunnel' | 'to-tunnel-bytes' | 'sent' | 'delivered' | 'answered' | 'punted' | 'cut' | 'coalesced' | 'unknown-unicast' | 'copies-lost' | 'macs-learned' | 'macs-moved' | 'macs-expired' | 'ips-learned' | 'commands' | 'commands-failed' | 'sealed' | 'opened' | 'too-big-told' | 'shrunk' | 'relayed' | 'relayed-bytes' | 'flows' | 'flows-evicted' | 'balanced' | 'fast-path' | 'fast-path-bytes' | 'cache-written' | 'cache-invalidated' | 'cache-refused' | 'cache-full' | 'connections-evicted' | 'tap-pauses' | 'errors-omitted';
export const COUNTER_NAMES: Readonly<Record<number, CounterName>> = {
  [COUNTER_FROM_TAP]: 'from-tap',
  [COUNTER_FROM_TAP_BYTES]: 'from-tap-bytes',
  [COUNTER_TO_TAP]: 'to-tap',
  [COUNTER_TO_TAP_BYTES]: 'to-tap-bytes',
  [COUNTER_FROM_TUNNEL]: 'from-tunnel',
  [COUNTER_FROM_TUNNEL_BYTES]: 'from-tunnel-bytes',
  [COUNTER_TO_TUNNEL]: 'to-tunnel',
  [COUNTER_TO_TUNNEL_BYTES]: 'to-tunnel-bytes',
  [COUNTER_SENT]: 'sent',
  [COUNTER_DELIVERED]: 'delivered',
  [COUNTER_ANSWERED]: 'answered',
  [COUNTER_PUNTED]: 'punted',
  [COUNTER_CUT]: 'cut',
  [COUNTER_COALESCED]: 'coalesced',
  [COUNTER_UNKNOWN_UNICAST]: 'unknown-unicast',
  [COUNTER_COPIES_LOST]: 'copies-lost',
  [COUNTER_MACS_LEARNED]: 'macs-learned',
  [COUNTER_MACS_MOVED]: 'macs-moved',
  [COUNTER_MACS_EXPIRED]: 'macs-expired',
  [COUNTER_IPS_LEARNED]: 'ips-learned',
  [COUNTER_COMMANDS]: 'commands',
  [COUNTER_COMMANDS_FAILED]: 'commands-failed',
  [COUNTER_SEALED]: 'sealed',
  [COUNTER_OPENED]: 'opened',
  [COUNTER_TOO_BIG_TOLD]: 'too-big-told',
  [COUNTER_SHRUNK]: 'shrunk',
  [COUNTER_RELAYED]: 'relayed',
  [COUNTER_RELAYED_BYTES]: 'relayed-bytes',
  [COUNTER_FLOWS]: 'flows',
  [COUNTER_FLOWS_EVICTED]: 'flows-evicted',
  [COUNTER_BALANCED]: 'balanced',
  [COUNTER_FAST_PATH]: 'fast-path',
  [COUNTER_FAST_PATH_BYTES]: 'fast-path-bytes',
  [COUNTER_CACHE_WRITTEN]: 'cache-written',
  [COUNTER_CACHE_INVALIDATED]: 'cache-invalidated',
  [COUNTER_CACHE_REFUSED]: 'cache-refused',
  [COUNTER_CACHE_FULL]: 'cache-full',
  [COUNTER_CONNECTIONS_EVICTED]: 'connections-evicted',
  [COUNTER_TAP_PAUSES]: 'tap-pauses',
  [COUNTER_ERRORS_OMITTED]: 'errors-omitted',
};

export type OpName = 'network-put' | 'network-del' | 'port-put' | 'port-del' | 'peer-put' | 'peer-del' | 'flood-put' | 'flood-del' | 'fdb-put' | 'fdb-del' | 'neighbour-put' | 'neighbour-del' | 'config' | 'session-put' | 'session-use' | 'session-del' | 'binding-ip' | 'binding-put' | 'binding-del' | 'peer-relay' | 'announce' | 'gateway-put' | 'gateway-del' | 'service-put' | 'service-del' | 'backend-put' | 'backend-del' | 'subnet-put' | 'subnet-del' | 'cache-start' | 'cache-port' | 'cache-peer' | 'cache-flush' | 'policy-rule' | 'policy-put' | 'policy-renew' | 'policy-del' | 'set-member' | 'solicit' | 'retry' | 'session-vni' | 'session-limit';
export const OP_NAMES: Readonly<Record<number, OpName>> = {
  [OP_NETWORK_PUT]: 'network-put',
  [OP_NETWORK_DEL]: 'network-del',
  [OP_PORT_PUT]: 'port-put',
  [OP_PORT_DEL]: 'port-del',
  [OP_PEER_PUT]: 'peer-put',
  [OP_PEER_DEL]: 'peer-del',
  [OP_FLOOD_PUT]: 'flood-put',
  [OP_FLOOD_DEL]: 'flood-del',
  [OP_FDB_PUT]: 'fdb-put',
  [OP_FDB_DEL]: 'fdb-del',
  [OP_NEIGHBOUR_PUT]: 'neighbour-put',
  [OP_NEIGHBOUR_DEL]: 'neighbour-del',
  [OP_CONFIG]: 'config',
  [OP_SESSION_PUT]: 'session-put',
  [OP_SESSION_USE]: 'session-use',
  [OP_SESSION_DEL]: 'session-del',
  [OP_BINDING_IP]: 'binding-ip',
  [OP_BINDING_PUT]: 'binding-put',
  [OP_BINDING_DEL]: 'binding-del',
  [OP_PEER_RELAY]: 'peer-relay',
  [OP_ANNOUNCE]: 'announce',
  [OP_GATEWAY_PUT]: 'gateway-put',
  [OP_GATEWAY_DEL]: 'gateway-del',
  [OP_SERVICE_PUT]: 'service-put',
  [OP_SERVICE_DEL]: 'service-del',
  [OP_BACKEND_PUT]: 'backend-put',
  [OP_BACKEND_DEL]: 'backend-del',
  [OP_SUBNET_PUT]: 'subnet-put',
  [OP_SUBNET_DEL]: 'subnet-del',
  [OP_CACHE_START]: 'cache-start',
  [OP_CACHE_PORT]: 'cache-port',
  [OP_CACHE_PEER]: 'cache-peer',
  [OP_CACHE_FLUSH]: 'cache-flush',
  [OP_POLICY_RULE]: 'policy-rule',
  [OP_POLICY_PUT]: 'policy-put',
  [OP_POLICY_RENEW]: 'policy-renew',
  [OP_POLICY_DEL]: 'policy-del',
  [OP_SET_MEMBER]: 'set-member',
  [OP_SOLICIT]: 'solicit',
  [OP_RETRY]: 'retry',
  [OP_SESSION_VNI]: 'session-vni',
  [OP_SESSION_LIMIT]: 'session-limit',
};

export type ClaimName = 'none' | 'stated' | 'announced';
export const CLAIM_NAMES: Readonly<Record<number, ClaimName>> = {
  [CLAIM_NONE]: 'none',
  [CLAIM_STATED]: 'stated',
  [CLAIM_ANNOUNCED]: 'announced',
};

export type VerdictName = 'allowed' | 'audited' | 'denied';
export const VERDICT_NAMES: Readonly<Record<number, VerdictName>> = {
  [VERDICT_ALLOWED]: 'allowed',
  [VERDICT_AUDITED]: 'audited',
  [VERDICT_DENIED]: 'denied',
};

export type CauseName = 'open' | 'rule' | 'no-rule' | 'pending' | 'static-peer';
export const CAUSE_NAMES: Readonly<Record<number, CauseName>> = {
  [CAUSE_OPEN]: 'open',
  [CAUSE_RULE]: 'rule',
  [CAUSE_NO_RULE]: 'no-rule',
  [CAUSE_PENDING]: 'pending',
  [CAUSE_STATIC_PEER]: 'static-peer',
};

export type ReportName = 'new' | 'answered' | 'changed' | 'sum' | 'active';
export const REPORT_NAMES: Readonly<Record<number, ReportName>> = {
  [REPORT_NEW]: 'new',
  [REPORT_ANSWERED]: 'answered',
  [REPORT_CHANGED]: 'changed',
  [REPORT_SUM]: 'sum',
  [REPORT_ACTIVE]: 'active',
};

export type Field = readonly [name: string, type: 'u32' | 'bool' | 'Mac' | 'Ip', offset: number];

export type Command = Readonly<
  | { op: typeof OP_NETWORK_PUT; network: number; vni: number; flags?: number | undefined }
  | { op: typeof OP_NETWORK_DEL; network: number }
  | { op: typeof OP_PORT_PUT; port: number; network: number; macQuota: number; mtu?: number | undefined; flags?: number | undefined }
  | { op: typeof OP_PORT_DEL; port: number }
  | { op: typeof OP_PEER_PUT; peer: number; udpPort: number; ip: string | Uint8Array; maxPayload: number; mappedIp?: number | undefined; flags?: number | undefined }
  | { op: typeof OP_PEER_DEL; peer: number }
  | { op: typeof OP_FLOOD_PUT; network: number; peer: number }
  | { op: typeof OP_FLOOD_DEL; network: number; peer: number }
  | { op: typeof OP_FDB_PUT; network: number; mac: number; destination: number; flags?: number | undefined }
  | { op: typeof OP_FDB_DEL; network: number; mac: number; flags?: number | undefined }
  | { op: typeof OP_NEIGHBOUR_PUT; network: number; ip: string | Uint8Array; mac: number; flags?: number | undefined; port?: number | undefined }
  | { op: typeof OP_NEIGHBOUR_DEL; network: number; ip: string | Uint8Array; mac?: number | undefined; flags?: number | undefined }
  | { op: typeof OP_CONFIG; key: number; value: number }
  | { op: typeof OP_SESSION_PUT; session: number; localIndex: number; remoteIndex: number; peer: number; limit?: number | undefined }
  | { op: typeof OP_SESSION_USE; session: number }
  | { op: typeof OP_SESSION_DEL; session: number }
  | { op: typeof OP_BINDING_IP; port: number; position: number; ip: string | Uint8Array }
  | { op: typeof OP_BINDING_PUT; port: number; count: number; mac: number; flags?: number | undefined }
  | { op: typeof OP_BINDING_DEL; port: number }
  | { op: typeof OP_PEER_RELAY; peer: number; next: number; id: number; networks: number }
  | { op: typeof OP_ANNOUNCE; port: number; ip: string | Uint8Array; mac: number }
  | { op: typeof OP_GATEWAY_PUT; network: number; prefixLength: number; ip: string | Uint8Array; flags?: number | undefined }
  | { op: typeof OP_GATEWAY_DEL; network: number }
  | { op: typeof OP_SERVICE_PUT; service: number; network: number; ip: string | Uint8Array; client?: string | Uint8Array | undefined; protocol?: number | undefined; port?: number | undefined }
  | { op: typeof OP_SERVICE_DEL; service: number }
  | { op: typeof OP_BACKEND_PUT; service: number; backend: number; ip: string | Uint8Array; network: number; port?: number | undefined; flags?: number | undefined }
  | { op: typeof OP_BACKEND_DEL; service: number; backend: number }
  | { op: typeof OP_SUBNET_PUT; index: number; prefixLength: number; ip: string | Uint8Array }
  | { op: typeof OP_SUBNET_DEL; index: number }
  | { op: typeof OP_CACHE_START; hasKernelRows?: boolean | undefined }
  | { op: typeof OP_CACHE_PORT; port: number; ifindex: number; output: number; tapIfindex?: number | undefined }
  | { op: typeof OP_CACHE_PEER; peer: number; isUsable: boolean; isAnnounced: boolean; maxFrame?: number | undefined }
  | { op: typeof OP_CACHE_FLUSH }
  | { op: typeof OP_POLICY_RULE; id: number; protocol: number; firstPort: number; lastPort: number; flags?: number | undefined; set?: number | undefined; ip?: string | Uint8Array | undefined; prefixBits?: number | undefined }
  | { op: typeof OP_POLICY_PUT; port: number; generation: number; endpoint: number; flags?: number | undefined }
  | { op: typeof OP_POLICY_RENEW; port: number; generation: number }
  | { op: typeof OP_POLICY_DEL; port: number }
  | { op: typeof OP_SET_MEMBER; set: number; prefixLength: number; ip: string | Uint8Array; owner: number }
  | { op: typeof OP_SOLICIT; network: number; ip: string | Uint8Array; mac: number }
  | { op: typeof OP_RETRY; port: number; ticket: number; ip: string | Uint8Array }
  | { op: typeof OP_SESSION_VNI; position: number; vni: number }
  | { op: typeof OP_SESSION_LIMIT; session: number; limit?: number | undefined }
>;
export const COMMAND_HEADER = { op: 0, sequence: 4 } as const;
export const COMMAND_FIELDS: Readonly<Record<number, readonly Field[]>> = {
  [OP_NETWORK_PUT]: [['network', 'u32', 8], ['vni', 'u32', 12], ['flags', 'u32', 16]],
  [OP_NETWORK_DEL]: [['network', 'u32', 8]],
  [OP_PORT_PUT]: [['port', 'u32', 8], ['network', 'u32', 12], ['macQuota', 'u32', 16], ['mtu', 'u32', 20], ['flags', 'u32', 24]],
  [OP_PORT_DEL]: [['port', 'u32', 8]],
  [OP_PEER_PUT]: [['peer', 'u32', 8], ['udpPort', 'u32', 12], ['ip', 'Ip', 16], ['maxPayload', 'u32', 32], ['mappedIp', 'u32', 36], ['flags', 'u32', 40]],
  [OP_PEER_DEL]: [['peer', 'u32', 8]],
  [OP_FLOOD_PUT]: [['network', 'u32', 8], ['peer', 'u32', 12]],
  [OP_FLOOD_DEL]: [['network', 'u32', 8], ['peer', 'u32', 12]],
  [OP_FDB_PUT]: [['network', 'u32', 8], ['mac', 'Mac', 16], ['destination', 'u32', 24], ['flags', 'u32', 28]],
  [OP_FDB_DEL]: [['network', 'u32', 8], ['mac', 'Mac', 16], ['flags', 'u32', 24]],
  [OP_NEIGHBOUR_PUT]: [['network', 'u32', 8], ['ip', 'Ip', 16], ['mac', 'Mac', 32], ['flags', 'u32', 40], ['port', 'u32', 44]],
  [OP_NEIGHBOUR_DEL]: [['network', 'u32', 8], ['ip', 'Ip', 16], ['mac', 'Mac', 32], ['flags', 'u32', 40]],
  [OP_CONFIG]: [['key', 'u32', 8], ['value', 'u32', 12]],
  [OP_SESSION_PUT]: [['session', 'u32', 8], ['localIndex', 'u32', 12], ['remoteIndex', 'u32', 16], ['peer', 'u32', 20], ['limit', 'u32', 24]],
  [OP_SESSION_USE]: [['session', 'u32', 8]],
  [OP_SESSION_DEL]: [['session', 'u32', 8]],
  [OP_BINDING_IP]: [['port', 'u32', 8], ['position', 'u32', 12], ['ip', 'Ip', 16]],
  [OP_BINDING_PUT]: [['port', 'u32', 8], ['count', 'u32', 12], ['mac', 'Mac', 16], ['flags', 'u32', 24]],
  [OP_BINDING_DEL]: [['port', 'u32', 8]],
  [OP_PEER_RELAY]: [['peer', 'u32', 8], ['next', 'u32', 12], ['id', 'u32', 16], ['networks', 'u32', 20]],
  [OP_ANNOUNCE]: [['port', 'u32', 8], ['ip', 'Ip', 16], ['mac', 'Mac', 32]],
  [OP_GATEWAY_PUT]: [['network', 'u32', 8], ['prefixLength', 'u32', 12], ['ip', 'Ip', 16], ['flags', 'u32', 32]],
  [OP_GATEWAY_DEL]: [['network', 'u32', 8]],
  [OP_SERVICE_PUT]: [['service', 'u32', 8], ['network', 'u32', 12], ['ip', 'Ip', 16], ['client', 'Ip', 32], ['protocol', 'u32', 48], ['port', 'u32', 52]],
  [OP_SERVICE_DEL]: [['service', 'u32', 8]],
  [OP_BACKEND_PUT]: [['service', 'u32', 8], ['backend', 'u32', 12], ['ip', 'Ip', 16], ['network', 'u32', 32], ['port', 'u32', 36], ['flags', 'u32', 40]],
  [OP_BACKEND_DEL]: [['service', 'u32', 8], ['backend', 'u32', 12]],
  [OP_SUBNET_PUT]: [['index', 'u32', 8], ['prefixLength', 'u32', 12], ['ip', 'Ip', 16]],
  [OP_SUBNET_DEL]: [['index', 'u32', 8]],
  [OP_CACHE_START]: [['hasKernelRows', 'bool', 8]],
  [OP_CACHE_PORT]: [['port', 'u32', 8], ['ifindex', 'u32', 12], ['output', 'u32', 16], ['tapIfindex', 'u32', 20]],
  [OP_CACHE_PEER]: [['peer', 'u32', 8], ['isUsable', 'bool', 12], ['isAnnounced', 'bool', 13], ['maxFrame', 'u32', 16]],
  [OP_CACHE_FLUSH]: [],
  [OP_POLICY_RULE]: [['id', 'u32', 8], ['protocol', 'u32', 12], ['firstPort', 'u32', 16], ['lastPort', 'u32', 20], ['flags', 'u32', 24], ['set', 'u32', 28], ['ip', 'Ip', 32], ['prefixBits', 'u32', 48]],
  [OP_POLICY_PUT]: [['port', 'u32', 8], ['generation', 'u32', 12], ['endpoint', 'u32', 16], ['flags', 'u32', 20]],
  [OP_POLICY_RENEW]: [['port', 'u32', 8], ['generation', 'u32', 12]],
  [OP_POLICY_DEL]: [['port', 'u32', 8]],
  [OP_SET_MEMBER]: [['set', 'u32', 8], ['prefixLength', 'u32', 12], ['ip', 'Ip', 16], ['owner', 'u32', 32]],
  [OP_SOLICIT]: [['network', 'u32', 8], ['ip', 'Ip', 16], ['mac', 'Mac', 32]],
  [OP_RETRY]: [['port', 'u32', 8], ['ticket', 'u32', 12], ['ip', 'Ip', 16]],
  [OP_SESSION_VNI]: [['position', 'u32', 8], ['vni', 'u32', 12]],
  [OP_SESSION_LIMIT]: [['session', 'u32', 8], ['limit', 'u32', 12]],
};

export type EventRecord = Readonly<
  | { type: typeof EVENT_MAC_LEARNED; network: number; port: number; previousPeer: number; mac: number }
  | { type: typeof EVENT_MAC_EXPIRED; network: number; port: number; mac: number }
  | { type: typeof EVENT_IP_LEARNED; network: number; port: number; isSolicited: boolean; ip: Uint8Array; mac: number }
  | { type: typeof EVENT_COMMAND_FAILED; op: number; sequence: number }
  | { type: typeof EVENT_SESSION_RECEIVED; session: number }
  | { type: typeof EVENT_PUNTED }
  | { type: typeof EVENT_REFUSED; network: number; port: number; reason: number; ip: Uint8Array; mac: number; claim: number }
  | { type: typeof EVENT_TRAFFIC }
  | { type: typeof EVENT_IP_CONFIRMED; network: number; port: number; ip: Uint8Array; mac: number }
  | { type: typeof EVENT_GATEWAY_CLAIMED; network: number; mac: number; ip: Uint8Array }
>;
export const EVENT_HEADER = { type: 0 } as const;
export const EVENT_FIELDS: Readonly<Record<number, readonly Field[]>> = {
  [EVENT_MAC_LEARNED]: [['network', 'u32', 4], ['port', 'u32', 8], ['previousPeer', 'u32', 12], ['mac', 'Mac', 16]],
  [EVENT_MAC_EXPIRED]: [['network', 'u32', 4], ['port', 'u32', 8], ['mac', 'Mac', 16]],
  [EVENT_IP_LEARNED]: [['network', 'u32', 4], ['port', 'u32', 8], ['isSolicited', 'bool', 12], ['ip', 'Ip', 16], ['mac', 'Mac', 32]],
  [EVENT_COMMAND_FAILED]: [['op', 'u32', 4], ['sequence', 'u32', 8]],
  [EVENT_SESSION_RECEIVED]: [['session', 'u32', 4]],
  [EVENT_PUNTED]: [],
  [EVENT_REFUSED]: [['network', 'u32', 4], ['port', 'u32', 8], ['reason', 'u32', 12], ['ip', 'Ip', 16], ['mac', 'Mac', 32], ['claim', 'u32', 40]],
  [EVENT_TRAFFIC]: [],
  [EVENT_IP_CONFIRMED]: [['network', 'u32', 4], ['port', 'u32', 8], ['ip', 'Ip', 16], ['mac', 'Mac', 32]],
  [EVENT_GATEWAY_CLAIMED]: [['network', 'u32', 4], ['mac', 'Mac', 8], ['ip', 'Ip', 16]],
};

export interface CoreFunctions {
  fdbFind: (network: number, macHigh16: number, macLow32: number) => number;
  fdbCount: () => number;
  portExists: (port: number) => number;
  init: (base: number, seed: number) => void;
  batchCount: () => number;
  selectBatch: (batch: number) => number;
  tick: (ms: number) => void;
  deferDatagrams: (messages: number, isDrained: boolean | 0 | 1) => void;
  takeDatagramTurn: (isDrained: boolean | 0 | 1) => number;
  fromTapOrDefer: (port: number, slot: number, length: number) => number;
  portIsShared: (port: number) => number;
  takeFrameTurn: (isDrained: boolean | 0 | 1) => number;
  fromTap: (port: number, slot: number, length: number) => number;
  fromTunnel: (messages: number) => number;
  queueEncrypted: (messages: number) => number;
  setAlternatePort: (isAlternate: number) => void;
  notePause: () => void;
  takeConnections: () => number;
  kernelRowIsEstablished: (at: number) => number;
  sealKernelRows: () => number;
  sweepConnections: () => void;
  sweepDelayMs: () => number;
  restartScan: () => void;
  decryptJobs: () => number;
  encryptJobs: () => number;
  txCount: (table: number) => number;
  txFailed: (table: number, index: number, reason: number) => void;
  txPending: () => number;
  txTable: (table: number) => number;
  txVerdicts: (table: number, index: number) => number;
  runPeer: (table: number, index: number) => number;
  singleFailed: (table: number, index: number, place: number, reason: number) => void;
  splitRun: (table: number, index: number) => number;
  outCount: () => number;
  outFailed: (index: number, reason: number) => void;
  runCommands: (max: number) => number;
  connectionIsAlive: (row: number) => number;
  connectionIsOpen: (row: number) => number;
  peerHasKernelPath: (peer: number) => number;
  outputKinds: () => number;
  outputHasFailures: () => number;
  beginOutput: () => void;
  endBatch: () => void;
}

export const ABI_HASH = 'ed674d1c12038efb';
