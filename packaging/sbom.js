/**
 * sbom.js IMAGE_ARCHIVE: prints the software bill of materials of a release, as CycloneDX 1.5. Run it after
 * the build.
 *
 * `npm sbom` would be wrong here, because the bundled packages are development dependencies, like the
 * compilers. The bundler's list of licences names exactly the packages whose code is shipped.
 */
import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';

const [imageArchive] = process.argv.slice(2);
const read = (path) => readFileSync(new URL(`../${path}`, import.meta.url), 'utf8');
const project = JSON.parse(read('package.json'));
const locked = JSON.parse(read('package-lock.json')).packages;

function component(purl, fields) {
  return { type: 'library', 'bom-ref': purl, purl, ...fields };
}

function npmPackages() {
  const bundled = read('build/bundle/LICENSES').matchAll(/^==== (\S+) (\S+) \((.*)\) ====$/gm);
  const copied = ['koffi', '@koromix/koffi-linux-x64', '@koromix/koffi-linux-arm64'].map((name) => {
    const { version, license } = locked[`node_modules/${name}`];
    return [name, version, license];
  });
  return [...Array.from(bundled, (match) => match.slice(1)), ...copied].map(([name, version, expression]) =>
    component(`pkg:npm/${name.replace('@', '%40')}@${version}`, {
      name,
      version,
      licenses: [{ expression }],
    }),
  );
}

function nodePrograms() {
  const pins = Array.from(read('packaging/node.sha256').matchAll(/^(\d\S+) (\S+) (\S+)$/gm));
  return pins
    .filter(([, version]) => version === pins[0][1])
    .map(([, version, arch, content]) =>
      component(`pkg:generic/node@${version}?arch=${arch}`, {
        type: 'platform',
        name: 'node',
        version,
        cpe: `cpe:2.3:a:nodejs:node.js:${version}:*:*:*:*:*:*:*`,
        hashes: [{ alg: 'SHA-256', content }],
      }),
    );
}

const shell = (script, ...args) => execFileSync('sh', ['-c', script, 'sh', ...args], { encoding: 'utf8' });
const archivedJson = (path) => JSON.parse(shell('tar -xOf "$1" "$2"', imageArchive, path));
const inImage = ({ Layers: [layer] }, path) =>
  shell('tar -xOf "$1" "$2" | tar -xzO "$3"', imageArchive, layer, `.${path}`);
const images = archivedJson('manifest.json');
const debianVersion = inImage(images[0], '/etc/debian_version').trim();

/** Scanners choose the advisories for Debian's packages by this component. */
function operatingSystem() {
  return { type: 'operating-system', 'bom-ref': 'debian', name: 'debian', version: debianVersion };
}

/** `control` is an entry of the list that debian-system.sh has written. */
function debianPackage(control) {
  const field = (name) => new RegExp(`^${name}: (.+)`, 'm').exec(control)?.[1];
  const [name, version, arch] = ['Package', 'Version', 'Architecture'].map(field);
  const [source = name, sourceVersion = version] = field('Source')?.match(/[^ ()]+/g) ?? [];
  const qualifiers = `arch=${arch}&distro=debian-${debianVersion.split('.')[0]}&upstream=${source}`;
  const id = `${encodeURIComponent(name)}@${encodeURIComponent(version)}`;
  return component(`pkg:deb/debian/${id}?${qualifiers}`, {
    name,
    version,
    description: 'Only the image contains files of this package.',
    // Debian's advisories name the source package, such as glibc for libc6. Trivy does not read "upstream".
    properties: [
      { name: 'aquasecurity:trivy:SrcName', value: source },
      { name: 'aquasecurity:trivy:SrcVersion', value: sourceVersion },
    ],
  });
}

function debianPackages() {
  return images
    .flatMap((image) => inImage(image, '/var/lib/dpkg/status.d').split(/^(?=Package: )/m))
    .map(debianPackage);
}

/** A name-based UUID (RFC 9562, section 5.5), so that the same contents get the same serial number. */
function uuidOf(text) {
  const namespace = Buffer.from('220a5e91ccd04093ac61c48884914473', 'hex');
  const bytes = createHash('sha1').update(namespace).update(text).digest();
  bytes[6] = (bytes[6] & 0x0f) | 0x50;
  bytes[8] = (bytes[8] & 0x3f) | 0x80;
  return bytes.toString('hex', 0, 16).replace(/(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-');
}

const { name, version, description, license } = project;
const fields = { type: 'application', name, version, description, licenses: [{ expression: license }] };
const contents = {
  metadata: {
    timestamp: archivedJson(images[0].Config).created,
    component: component(`pkg:generic/${name}@${version}`, fields),
  },
  components: [...nodePrograms(), ...npmPackages(), operatingSystem(), ...debianPackages()],
};
const serialNumber = `urn:uuid:${uuidOf(JSON.stringify(contents))}`;
const sbom = { bomFormat: 'CycloneDX', specVersion: '1.5', serialNumber, version: 1, ...contents };
console.log(JSON.stringify(sbom, undefined, 2));
