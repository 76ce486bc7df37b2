/**
 * Makes OpenSSL trust the API servers that kubectl trusts with the same `ca.crt`. Go differs in four ways:
 *
 * - Each certificate of the bundle is a trust anchor, also an intermediate CA or the server's own.
 * - A damaged certificate is skipped, and does not hide the following ones.
 * - RSA keys of 1,024 bits are accepted, which Node.js refuses by default.
 * - All CAs with the issuer's name are tried. Without key identifiers, OpenSSL tries only the first.
 */
import { X509Certificate } from 'node:crypto';
import { DEFAULT_CIPHERS, createSecureContext } from 'node:tls';
import type { SecureContext } from 'node:tls';

const CERTIFICATE = /-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----/g;

/** The contexts to try in turn. There is at least one. An empty bundle stands for the public CAs. */
export function secureContextsFor(bundle: string): SecureContext[] {
  const all = (bundle.match(CERTIFICATE) ?? []).flatMap(parsed);
  const namesakes = all.filter((one) => all.some((other) => other !== one && other.subject === one.subject));
  return [all, ...namesakes.map((one) => [one])].map((anchors) =>
    createSecureContext({
      ...(bundle.trim() !== '' && { ca: anchors.map(String) }),
      allowPartialTrustChain: true,
      ciphers: `${DEFAULT_CIPHERS}:@SECLEVEL=1`,
    }),
  );
}

function parsed(pem: string): X509Certificate[] {
  try {
    return [new X509Certificate(pem)];
  } catch {
    return [];
  }
}
