/**
 * A Kubernetes node on a host of the test bed: containerd, a kubelet and kube-proxy, in namespaces of their own.
 *
 * The node sees this machine's files read-only, and its disk is memory. When the first process of its PID namespace ends, the kernel
 * ends all others, and the mounts go with them.
 */
import { copyFileSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { Host } from '../../agent/demo/hosts.ts';
import { Background, run, runNow, until } from '../../agent/demo/process.ts';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';
import { NodeCgroup } from './cgroups.ts';
import { PROBE_SCRIPT, Probe } from './probe.ts';

/** The test runner unpacks the programs here (test/runner/kubernetes.sh). */
export const TOOLS = fileURLToPath(new URL('.cache/kubernetes/bin', PROGRAM_ROOT));
/** Where a node has them. */
export const NODE_TOOLS = '/run/tools';
/** The node's directory for the script and the control sockets of its pods' probes. */
export const PROBES = '/run/probes';
export const KUBECONFIG = '/etc/kubeconfig';
export const SANDBOX_IMAGE = 'localhost/sandbox:1';
/** overlayd guesses a subnet that is larger than the cluster's. */
export const CLUSTER_CIDR = '10.244.0.0/20';
export const POD_SUBNET = '10.244.0.0/16';
export const CLUSTER_DNS = '10.96.0.10';
export const STEP_MS = 120_000;

/** A larger heap saves the Go programs CPU time. */
const ENVIRONMENT = [
  `PATH=${NODE_TOOLS}:/usr/sbin:/usr/bin:/sbin:/bin`,
  'TMPDIR=/run',
  'HOME=/run',
  'GOGC=400',
];

const holderScript = (cgroupMounts: string): string => `
set -e
name=$1 address=$2 tools=$3 hidden=$4
hostname "$name"
${cgroupMounts}
mount -t tmpfs -o mode=755 none /run
mkdir -p ${NODE_TOOLS} ${PROBES} /run/etc/upper /run/etc/work
mount --bind -o ro "$tools" ${NODE_TOOLS}
mount -t overlay -o lowerdir=/etc,upperdir=/run/etc/upper,workdir=/run/etc/work none /etc
for directory in /var/lib /var/log /opt /dev/shm; do mount -t tmpfs -o mode=755 none $directory; done
mount -o remount,bind,ro /
rm -rf /etc/cni /etc/containerd /etc/resolv.conf /etc/hosts
echo 'nameserver 127.0.0.1' >/etc/resolv.conf
printf '127.0.0.1 localhost\\n%s %s\\n' "$address" "$name" >/etc/hosts
mkdir -p /etc/cni/net.d /opt/cni/bin
cp ${NODE_TOOLS}/loopback /opt/cni/bin/
for program in $hidden; do
  for file in {/usr/local,/usr,}/bin/$program; do [ ! -f $file ] || mount --bind /dev/null $file; done
done
sysctl -qw net.ipv4.ip_forward=1
# The kubelet writes these settings, and no namespace separates them from the machine. It gets plain files in their place.
for directory in vm kernel; do mount --bind -o ro /proc/sys/$directory /proc/sys/$directory; done
for setting in vm/{overcommit_memory,panic_on_oom} kernel/{panic,panic_on_oops,keys/root_maxkeys,keys/root_maxbytes}; do
  cat /proc/sys/$setting >/run/\${setting##*/}
  mount --bind /run/\${setting##*/} /proc/sys/$setting
done
mount --make-rshared /
echo holding
while :; do sleep 3600 & wait $! || :; done
`;

const CONTAINERD_CONFIG = `
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "${SANDBOX_IMAGE}"
restrict_oom_score_adj = true
disable_apparmor = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "/opt/cni/bin"
`;

const KUBELET_CONFIG = {
  apiVersion: 'kubelet.config.k8s.io/v1beta1',
  kind: 'KubeletConfiguration',
  authentication: { anonymous: { enabled: true }, webhook: { enabled: false } },
  authorization: { mode: 'AlwaysAllow' },
  cgroupDriver: 'cgroupfs',
  cgroupsPerQOS: false,
  enforceNodeAllocatable: [],
  failSwapOn: false,
  oomScoreAdj: 0,
  evictionHard: { 'memory.available': '1Mi' },
  imageGCHighThresholdPercent: 100,
  localStorageCapacityIsolation: false,
  volumePluginDir: '/var/lib/kubelet/volume-plugins',
  runtimeRequestTimeout: '10m',
  clusterDNS: [CLUSTER_DNS],
  clusterDomain: 'cluster.local',
};

export interface NodeOptions {
  readonly proxyMode: 'iptables' | 'nftables';
  /** Programs of this machine that the node lacks. */
  readonly hidden: readonly string[];
}

export class KubernetesNode {
  readonly host: Host;
  readonly name: string;
  readonly ipv4: string;
  /** A client in the node's own network namespace. */
  readonly probe: Probe;
  readonly #options: NodeOptions;
  readonly #services = new Map<string, Background>();
  #boots = 0;
  #running: { readonly holder: Background; readonly init: number; readonly cgroup: NodeCgroup } | undefined;

  constructor(host: Host, options: NodeOptions) {
    this.host = host;
    this.name = host.name;
    this.ipv4 = host.ipv4;
    this.probe = Probe.start(host);
    this.#options = options;
  }

  /** Creates the namespaces, with an empty disk. */
  async boot(): Promise<void> {
    const cgroup = new NodeCgroup(this.host, `${this.name}-node${++this.#boots}`);
    const unshare =
      'unshare --cgroup --mount --pid --uts --ipc --kill-child --mount-proc --propagation private';
    const script = ['bash', '-c', holderScript(cgroup.mountScript), 'holder'];
    const args = [this.name, this.ipv4, TOOLS, this.#options.hidden.join(' ')];
    const holder = this.host.spawn(cgroup.inRoot([...unshare.split(' '), ...script, ...args]));
    this.host.testbed.record.addProcess(holder.pid);
    await until(`${this.name} has its namespaces`, STEP_MS, () => {
      if (!holder.running) throw new Error(`${this.name} did not boot: ${holder.log()}`);
      return holder.log().includes('holding');
    });
    const init = Number(runNow(['ps', '--ppid', `${holder.pid}`, '-o', 'pid=']));
    cgroup.delegate();
    this.#running = { holder, init, cgroup };
    copyFileSync(PROBE_SCRIPT, this.path(`${PROBES}/probe.mjs`));
  }

  /** Ends every process and loses the disk, as well as the interfaces, routes and firewall rules that the node has created. */
  async wipe(): Promise<void> {
    await this.powerOff();
    const links = JSON.parse(this.host.ip('-j', 'link')) as { ifname: string }[];
    // A veth pair may disappear with its namespace at any moment.
    for (const { ifname } of links)
      if (ifname !== 'lo' && ifname !== 'eth0') await this.host.exec(['ip', 'link', 'del', ifname]);
    runNow(this.host.inside(['nft', 'flush', 'ruleset']));
  }

  async powerOff(): Promise<void> {
    const running = this.#running;
    this.#running = undefined;
    this.#services.clear();
    if (!running?.holder.running) return;
    process.kill(running.init, 'SIGKILL');
    await running.holder.exited;
  }

  async startContainerd(): Promise<void> {
    this.writeFile('/etc/containerd/config.toml', CONTAINERD_CONFIG);
    this.start('containerd', ['containerd']);
    await until(`containerd answers on ${this.name}`, STEP_MS, async () => {
      return (await run(this.inside(['ctr', 'version']))).status === 0;
    });
  }

  /** The command of the guide. */
  async importImage(archive: string): Promise<void> {
    await this.exec('ctr', '-n', 'k8s.io', 'images', 'import', archive);
  }

  startKubelet(): void {
    this.writeFile('/etc/kubelet.json', JSON.stringify(KUBELET_CONFIG));
    const flags = ['--config=/etc/kubelet.json', `--node-ip=${this.ipv4}`, '--housekeeping-interval=1m'];
    this.start('kubelet', ['kubelet', `--kubeconfig=${KUBECONFIG}`, ...flags]);
  }

  startProxy(clusterCidr = CLUSTER_CIDR): void {
    this.start('kube-proxy', [
      'kube-proxy',
      `--kubeconfig=${KUBECONFIG}`,
      `--cluster-cidr=${clusterCidr}`,
      `--proxy-mode=${this.#options.proxyMode}`,
      // Any other value would set a limit of the whole machine.
      '--conntrack-max-per-core=0',
      '--oom-score-adj=0',
    ]);
  }

  /** Runs a program until `stop`. As under systemd, it is started again if it ends, which Kubernetes' programs do after timeouts. */
  start(name: string, argv: readonly string[]): void {
    const command = this.#running!.cgroup.inSystem(this.inside(argv));
    const service = new Background(command, this.#logFile(name));
    this.#services.set(name, service);
    const restart = (): void => {
      if (this.#services.get(name) === service) this.start(name, argv);
    };
    void service.exited.then(() => setTimeout(restart, 1000).unref());
  }

  async stop(name: string): Promise<void> {
    const service = this.#services.get(name);
    this.#services.delete(name);
    await service?.stop('SIGKILL');
  }

  /** The log of each program that runs. */
  logs(): [name: string, text: string][] {
    return [...this.#services.keys()].map((name) => [name, readFileSync(this.#logFile(name), 'utf8')]);
  }

  /** Runs a command that must succeed, and returns its output. */
  async exec(...argv: readonly string[]): Promise<string> {
    const { status, stdout, stderr } = await run(this.inside(argv), STEP_MS);
    if (status !== 0) throw new Error(`${this.name}: ${argv.join(' ')}: ${stdout}${stderr}`);
    return stdout;
  }

  /** The argv that runs `argv` on the node. Entering a PID namespace takes a fork, and the child ends with its parent. */
  inside(argv: readonly string[]): string[] {
    const guarded = ['setpriv', '--pdeathsig', 'KILL', '--', 'env', '-i', ...ENVIRONMENT, ...argv];
    return ['nsenter', '-t', `${this.#running!.init}`, '-m', '-n', '-p', '-u', '-i', '-C', '--', ...guarded];
  }

  /** The path under which this process finds a file of the node. */
  path(file: string): string {
    return `/proc/${this.#running!.init}/root${file}`;
  }

  writeFile(file: string, text: string): void {
    mkdirSync(dirname(this.path(file)), { recursive: true });
    writeFileSync(this.path(file), text);
  }

  #logFile(name: string): string {
    return join(this.host.scratch, `${name}.log`);
  }
}
