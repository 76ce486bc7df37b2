/** Protocols whose ports can be published, by IANA's numbers. */
export const PROTOCOL_NUMBERS = { tcp: 6, udp: 17, sctp: 132 } as const;
export const PROTOCOL_NAMES = { 6: 'tcp', 17: 'udp', 132: 'sctp' } as const;
