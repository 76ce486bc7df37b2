/**
 * Makes an X.509 certificate (RFC 5280) for IP addresses. Node.js can read certificates, but not write them.
 */
import { X509Certificate, generateKeyPairSync, randomBytes, sign } from 'node:crypto';
import ipaddr from 'ipaddr.js';

/** One DER element. */
function der(tag: number, ...content: Uint8Array[]): Buffer {
  const body = Buffer.concat(content);
  const { length } = body;
  const size =
    length < 0x80 ? [length] : length < 0x100 ? [0x81, length] : [0x82, length >> 8, length & 0xff];
  return Buffer.concat([Buffer.from([tag, ...size]), body]);
}

const sequence = (...content: Uint8Array[]): Buffer => der(0x30, ...content);
const oid = (hex: string): Buffer => der(0x06, Buffer.from(hex, 'hex'));

export interface Certificate {
  readonly key: string;
  readonly cert: string;
  readonly name: string;
}

export interface CertificateOptions {
  /** The default is the certificate itself. */
  readonly issuer?: Certificate;
  readonly name?: string;
  readonly lastYear?: number;
  /** Only an Ed25519 key, the default, can sign. */
  readonly rsaBits?: number;
}

const nameOf = (text: string): Buffer =>
  sequence(der(0x31, sequence(oid('550403'), der(0x0c, Buffer.from(text)))));

/** A certificate without addresses is that of a CA. */
export function certificateFor(ips: readonly string[], options: CertificateOptions = {}): Certificate {
  const { issuer, name = randomBytes(8).toString('hex'), lastYear = 9999, rsaBits } = options;
  const { publicKey, privateKey } =
    rsaBits === undefined
      ? generateKeyPairSync('ed25519')
      : generateKeyPairSync('rsa', { modulusLength: rsaBits });
  const key = privateKey.export({ type: 'pkcs8', format: 'pem' });
  const ed25519 = sequence(oid('2b6570'));
  const addresses = ips.map((ip) => der(0x87, Buffer.from(ipaddr.parse(ip).toByteArray())));
  const extension =
    ips.length === 0
      ? sequence(oid('551d13'), der(0x04, sequence(der(0x01, Buffer.from([0xff])))))
      : sequence(oid('551d11'), der(0x04, sequence(...addresses)));
  const signed = sequence(
    der(0xa0, der(0x02, Buffer.from([2]))),
    der(0x02, Buffer.from([1])),
    ed25519,
    nameOf(issuer?.name ?? name),
    sequence(der(0x17, Buffer.from('200101000000Z')), der(0x18, Buffer.from(`${lastYear}1231235959Z`))),
    nameOf(name),
    publicKey.export({ type: 'spki', format: 'der' }),
    der(0xa3, sequence(extension)),
  );
  const whole = sequence(
    signed,
    ed25519,
    der(0x03, Buffer.from([0]), sign(null, signed, issuer?.key ?? key)),
  );
  return { key, cert: new X509Certificate(whole).toString(), name };
}
