/**
 * image-archive.js FILE IMAGE LAYER...: writes an archive with one image for each LAYER, which is a tar file
 * named ARCHITECTURE.tar. IMAGE is the name, with its tag. image.sh sets the variables for the labels.
 *
 * The archive is an OCI image layout, which containerd, Podman and skopeo read. It also has the file
 * manifest.json for Docker's classic image store. That store cannot give two images one name, so with several
 * architectures its tags end in the architecture.
 */
import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { gzipSync } from 'node:zlib';

const TYPE = 'application/vnd.oci.image';
const { SOURCE_DATE_EPOCH, IMAGE_REVISION, IMAGE_SOURCE } = process.env;
const project = JSON.parse(readFileSync(new URL('../package.json', import.meta.url), 'utf8'));
const created = new Date(SOURCE_DATE_EPOCH * 1000).toISOString().replace('.000', '');
const LABELS = Object.fromEntries(
  Object.entries({
    title: project.name,
    description: project.description,
    version: project.version,
    licenses: project.license,
    created,
    revision: IMAGE_REVISION,
    source: IMAGE_SOURCE,
    url: IMAGE_SOURCE,
  }).flatMap(([key, value]) => (value ? [[`org.opencontainers.image.${key}`, value]] : [])),
);
const CONFIG = {
  // The variable also reaches the probes and the commands that an operator runs in the container.
  Env: ['PATH=/usr/local/bin:/usr/sbin:/usr/bin', 'NODE_OPTIONS=--disable-sigusr1'],
  Entrypoint: ['overlayd'],
  Cmd: ['run'],
  StopSignal: 'SIGTERM',
  Labels: LABELS,
};

const [file, name, ...layers] = process.argv.slice(2);
const isMultiArch = layers.length > 1;
const work = mkdtempSync(join(tmpdir(), 'overlayd-image-'));
const digestOf = (bytes) => `sha256:${createHash('sha256').update(bytes).digest('hex')}`;
const pathOf = ({ digest }) => `blobs/${digest.replace(':', '/')}`;
const writeJson = (path, value) => writeFileSync(join(work, path), JSON.stringify(value));

/** Stores a blob, and returns its descriptor. */
function store(mediaType, bytes) {
  const descriptor = { mediaType, digest: digestOf(bytes), size: bytes.length };
  writeFileSync(join(work, pathOf(descriptor)), bytes);
  return descriptor;
}

function storeDocument(kind, fields) {
  const mediaType = `${TYPE}.${kind}.v1+json`;
  return store(mediaType, Buffer.from(JSON.stringify({ schemaVersion: 2, mediaType, ...fields })));
}

function storeImage(path) {
  const platform = { architecture: basename(path, '.tar'), os: 'linux' };
  const tar = readFileSync(path);
  // Only the archive of a release is downloaded, so a local build saves the time of the compression.
  const layer = isMultiArch
    ? store(`${TYPE}.layer.v1.tar+gzip`, gzipSync(tar))
    : store(`${TYPE}.layer.v1.tar`, tar);
  const rootfs = { type: 'layers', diff_ids: [digestOf(tar)] };
  const description = { created, ...platform, config: CONFIG, rootfs };
  const config = store(`${TYPE}.config.v1+json`, Buffer.from(JSON.stringify(description)));
  const dockerName = isMultiArch ? `${name}-${platform.architecture}` : name;
  return {
    manifest: { ...storeDocument('manifest', { config, layers: [layer] }), platform },
    dockerEntry: { Config: pathOf(config), RepoTags: [dockerName], Layers: [pathOf(layer)] },
  };
}

/** containerd finds an imported image only under the full name, to which the kubelet expands a short one. */
function fullName() {
  if (!name.includes('/')) return `docker.io/library/${name}`;
  return /^([^/]*[.:][^/]*|localhost)\//.test(name) ? name : `docker.io/${name}`;
}

try {
  mkdirSync(join(work, 'blobs/sha256'), { recursive: true });
  const images = layers.map(storeImage);
  const manifests = images.map(({ manifest }) => manifest);
  // For an image with several architectures, registries show the annotations of the index.
  const index = storeDocument('index', { manifests, annotations: LABELS });
  const annotations = {
    'io.containerd.image.name': fullName(),
    'org.opencontainers.image.ref.name': name.split(':').at(-1),
  };
  writeJson('index.json', { schemaVersion: 2, manifests: [{ ...index, annotations }] });
  writeJson('oci-layout', { imageLayoutVersion: '1.0.0' });
  writeJson(
    'manifest.json',
    images.map(({ dockerEntry }) => dockerEntry),
  );
  const entries = ['oci-layout', 'index.json', 'manifest.json', 'blobs'];
  const flags = ['--owner=0', '--group=0', '--sort=name', `--mtime=@${SOURCE_DATE_EPOCH}`];
  execFileSync('tar', ['-cf', file, ...flags, '-C', work, ...entries]);
} finally {
  rmSync(work, { recursive: true, force: true });
}
