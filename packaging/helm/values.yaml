# The chart always installs into kube-system. docs/guides/kubernetes.md explains these values.

image:
  # The nodes pull the image from here. The name "overlayd" alone means that you import it on every node.
  repository: overlayd
  # The default is the version of the chart.
  tag: ''
  # The default is Never for the repository "overlayd", and otherwise IfNotPresent.
  pullPolicy: ''
  # An upgrade first lets every node pull the new image, and stops no pod if a node cannot.
  pullFirst: true
# Secrets in kube-system for your registry, such as [{ name: my-registry }].
imagePullSecrets: []

# A new pod network encrypts the traffic between nodes, and an existing one keeps its setting.
# false creates it unencrypted, which is faster and suits a trusted LAN. true also encrypts an existing one.
# encrypted: false

# One subnet, or one for each address family, such as '10.244.0.0/16,fd00:244::/56'.
# The default is the /16 around the first Node's podCIDR. Set it to the clusterCIDR if that is larger.
podSubnet: ''

# An existing pod network cannot change its subnet or end its encryption, so the chart refuses such values.
# Set this if you will recreate the network after the rollout, which interrupts all pods.
recreateNetwork: false

# The directories on the nodes in which the container runtime looks for CNI plugins and their configuration.
cni:
  binDir: /opt/cni/bin
  confDir: /etc/cni/net.d

# Without a CPU request, the daemon would have the lowest weight on a busy node. A CPU limit would delay
# packets.
resources:
  requests:
    cpu: 250m
    memory: 200Mi

# By default, a rollout stops a node's pod before it starts the new one, so it needs no spare room.
# { maxSurge: 1, maxUnavailable: 0 } starts the new pod first, which avoids the pause. On a full node, the
# scheduler then evicts other pods for it, despite their disruption budgets.
updateStrategy:
  type: RollingUpdate
  rollingUpdate:
    maxSurge: 0
    maxUnavailable: 1

# The time in which the new pod of a rollout must start its daemon.
startupSeconds: 120

# These values go to the pod as they are. A node without overlayd needs another pod network.
nodeSelector:
  kubernetes.io/os: linux
tolerations:
  - operator: Exists
affinity: {}
podAnnotations: {}

metrics:
  # Moves the metrics from 127.0.0.1 to each Node's address, and creates the headless Service "overlayd".
  # There is no authentication. Clients also see the status page, but without pods, flows and findings.
  enabled: false
  # The kubelet's probes use this port too, even if "enabled" is false.
  port: 9472
  # A ServiceMonitor for the Prometheus Operator. Without it, the Service has prometheus.io annotations.
  serviceMonitor:
    enabled: false
    # The labels by which your Prometheus selects ServiceMonitors.
    labels: {}

# Further options of the daemon (docs/reference/configuration.md), such as { OVERLAYD_FAST_PATH: 'off' }.
# Quote on, off, true and false, because Helm would read all of them as booleans.
env: {}
