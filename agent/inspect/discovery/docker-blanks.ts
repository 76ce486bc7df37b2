/**
 * The fields of version 1.44 of Docker's API that a view withholds, each with the empty value of its type.
 * Clients read fields such as `Mounts` without checking that they exist.
 */

/** Go's zero time. A client in Go rejects an empty string as a time. */
const NO_TIME = '0001-01-01T00:00:00Z';

/** Gives the value to each field. Spaces separate the names. */
function all(value: unknown, names: string): Record<string, unknown> {
  return Object.fromEntries(names.split(' ').map((name) => [name, value]));
}

export const SUMMARY = { ...all('', 'ImageID Command'), ...all(0, 'SizeRw SizeRootFs'), Mounts: [] };

export const DETAILS = {
  ...all('', 'Path Image ResolvConfPath HostnamePath HostsPath LogPath Driver'),
  ...all('', 'MountLabel ProcessLabel AppArmorProfile'),
  ...all(0, 'RestartCount SizeRw SizeRootFs'),
  ...all([], 'Args ExecIDs Mounts'),
  GraphDriver: { Name: '', Data: {} },
};

export const STATE = {
  ...all(false, 'Restarting OOMKilled Dead'),
  ...all(0, 'Pid ExitCode'),
  Error: '',
  FinishedAt: NO_TIME,
};

export const HEALTH = { FailingStreak: 0, Log: [] };

export const CONFIG = {
  ...all('', 'Hostname Domainname User WorkingDir MacAddress StopSignal'),
  ...all(false, 'AttachStdin AttachStdout AttachStderr Tty OpenStdin StdinOnce ArgsEscaped NetworkDisabled'),
  ...all([], 'Env Cmd Entrypoint OnBuild Shell'),
  Volumes: {},
  StopTimeout: null,
  Healthcheck: { Test: [], ...all(0, 'Interval Timeout Retries StartPeriod StartInterval') },
};

export const HOST_CONFIG = {
  ...all('', 'Cgroup CgroupParent CgroupnsMode ContainerIDFile CpusetCpus CpusetMems IpcMode Isolation'),
  ...all('', 'PidMode Runtime UTSMode UsernsMode VolumeDriver'),
  ...all(0, 'BlkioWeight CpuCount CpuPercent CpuPeriod CpuQuota CpuRealtimePeriod CpuRealtimeRuntime'),
  ...all(0, 'CpuShares IOMaximumBandwidth IOMaximumIOps KernelMemoryTCP Memory MemoryReservation'),
  ...all(0, 'MemorySwap MemorySwappiness NanoCpus OomScoreAdj PidsLimit ShmSize'),
  ...all(false, 'AutoRemove Init OomKillDisable Privileged PublishAllPorts ReadonlyRootfs'),
  ...all([], 'Binds BlkioDeviceReadBps BlkioDeviceReadIOps BlkioDeviceWriteBps BlkioDeviceWriteIOps'),
  ...all([], 'BlkioWeightDevice CapAdd CapDrop DeviceCgroupRules DeviceRequests Devices Dns DnsOptions'),
  ...all([], 'DnsSearch ExtraHosts GroupAdd Links MaskedPaths Mounts ReadonlyPaths SecurityOpt Ulimits'),
  ...all({}, 'Annotations PortBindings StorageOpt Sysctls Tmpfs'),
  VolumesFrom: [],
  ConsoleSize: [0, 0],
  LogConfig: { Type: '', Config: {} },
  RestartPolicy: { Name: '', MaximumRetryCount: 0 },
};

/** Docker also leaves the addresses here empty, unless the container is on the default bridge. */
export const NETWORK_SETTINGS = {
  ...all('', 'Bridge SandboxID SandboxKey EndpointID MacAddress Gateway IPv6Gateway'),
  ...all('', 'IPAddress GlobalIPv6Address LinkLocalIPv6Address'),
  ...all(0, 'IPPrefixLen GlobalIPv6PrefixLen LinkLocalIPv6PrefixLen'),
  ...all([], 'SecondaryIPAddresses SecondaryIPv6Addresses'),
  HairpinMode: false,
};

export const ENDPOINT = {
  ...all('', 'EndpointID MacAddress Gateway IPv6Gateway'),
  ...all([], 'Links Aliases DNSNames'),
  IPAMConfig: null,
  DriverOpts: {},
};

export const NETWORK = {
  ...all(false, 'Attachable Ingress ConfigOnly'),
  ...all({}, 'Options Labels'),
  Created: NO_TIME,
  ConfigFrom: { Network: '' },
  Peers: [],
};

/** A version has these fields twice: at the top, and in the details of the engine. */
export const BUILD = all('', 'GitCommit GoVersion Arch KernelVersion BuildTime');

export const INFO = {
  ...all('', 'Architecture CgroupDriver CgroupVersion DefaultRuntime DockerRootDir Driver HttpProxy'),
  ...all('', 'HttpsProxy IndexServerAddress InitBinary Isolation KernelVersion LoggingDriver NoProxy'),
  ...all('', 'OSVersion OperatingSystem ProductLicense'),
  ...all(0, 'ContainersStopped Images MemTotal NCPU NEventsListener NFd NGoroutines'),
  ...all(false, 'BridgeNfIp6tables BridgeNfIptables CPUSet CPUShares CpuCfsPeriod CpuCfsQuota Debug'),
  ...all(false, 'ExperimentalBuild IPv4Forwarding KernelMemoryTCP LiveRestoreEnabled MemoryLimit'),
  ...all(false, 'OomKillDisable PidsLimit SwapLimit'),
  ...all([], 'CDISpecDirs DefaultAddressPools DriverStatus GenericResources Labels SecurityOptions Warnings'),
  ...all({ ID: '', Expected: '' }, 'ContainerdCommit InitCommit RuncCommit'),
  Runtimes: {},
  Plugins: all([], 'Volume Network Authorization Log'),
  RegistryConfig: {
    ...all([], 'AllowNondistributableArtifactsCIDRs AllowNondistributableArtifactsHostnames'),
    ...all([], 'InsecureRegistryCIDRs Mirrors'),
    IndexConfigs: {},
  },
};

export const SWARM = { ...all('', 'NodeID NodeAddr Error'), ControlAvailable: false, RemoteManagers: [] };
