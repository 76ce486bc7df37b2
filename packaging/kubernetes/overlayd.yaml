# overlayd as the pod network of a Kubernetes cluster: kubectl apply -f overlayd.yaml
# docs/guides/kubernetes.md describes how the nodes get the image, and the settings below.
# Edit your own copy freely. In the repository, "npm run manifest" generates this file from packaging/helm.
apiVersion: v1
kind: ServiceAccount
metadata: { name: overlayd, namespace: kube-system }
---
# The daemons keep the join token and the keys of the Nodes here. Any reader of this Secret can join the
# overlay as an administrator. The daemons do not create it, because RBAC cannot limit "create" to one name.
# Declare no "data", so that an upgrade keeps the contents.
apiVersion: v1
kind: Secret
metadata: { name: overlayd, namespace: kube-system }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: { name: overlayd }
rules:
  - { apiGroups: [''], resources: [nodes], verbs: [get, list, watch] }
  # Each daemon sets the condition NetworkUnavailable of its Node.
  - { apiGroups: [''], resources: [nodes/status], verbs: [patch] }
  - { apiGroups: [''], resources: [namespaces, pods, services], verbs: [list, watch] }
  - { apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch] }
  - { apiGroups: [networking.k8s.io], resources: [networkpolicies, servicecidrs], verbs: [list, watch] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: { name: overlayd }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: overlayd }
subjects: [{ kind: ServiceAccount, name: overlayd, namespace: kube-system }]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: { name: overlayd, namespace: kube-system }
rules:
  - { apiGroups: [''], resources: [secrets], resourceNames: [overlayd], verbs: [list, watch, patch] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: { name: overlayd, namespace: kube-system }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: overlayd }
subjects: [{ kind: ServiceAccount, name: overlayd, namespace: kube-system }]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: { name: overlayd, namespace: kube-system, labels: { app: overlayd } }
spec:
  selector: { matchLabels: { app: overlayd } }
  # With maxSurge 1 and maxUnavailable 0, the new pod starts beside the old one and takes over. On a full node, it evicts
  # other pods for that. Declare no "ports": they would keep such a pod off the node.
  updateStrategy: { type: RollingUpdate, rollingUpdate: { maxSurge: 0, maxUnavailable: 1 } }
  # Set no "minReadySeconds", which can stall a rollout. The startup probe waits for ten seconds instead.
  template:
    metadata:
      labels: { app: overlayd }
    spec:
      hostNetwork: true
      serviceAccountName: overlayd
      priorityClassName: system-node-critical
      tolerations:
        - operator: Exists
      nodeSelector:
        kubernetes.io/os: linux
      # Otherwise a Service named "overlayd" would set variables that the daemon reads as options.
      enableServiceLinks: false
      containers:
        - name: overlayd
          # Import this image on every node. Or put a registry's name before it, and remove the second line.
          image: overlayd:0.9.0
          imagePullPolicy: Never
          args: [run, --kubernetes]
          env:
            # A new pod network is encrypted unless this is 'false'. With 'true', an existing one becomes encrypted too.
            # - { name: OVERLAYD_ENCRYPTED, value: 'false' }
            # The default is the /16 around the first Node's podCIDR. Set it to the clusterCIDR if that is larger.
            # - { name: OVERLAYD_POD_SUBNET, value: 10.244.0.0/16 }
            - { name: OVERLAYD_NODE_NAME, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
            - { name: OVERLAYD_ADVERTISE_ADDR, valueFrom: { fieldRef: { fieldPath: status.hostIP } } }
          # runc 1.2.0 to 1.2.3 deny /dev/net/tun to other containers.
          securityContext: { privileged: true }
          # Without a CPU request, the daemon would have the lowest weight on a busy node. A CPU limit would delay packets.
          resources:
            requests:
              cpu: 250m
              memory: 200Mi
          # With maxSurge, both pods share the node's ports, and the running daemon answers the HTTP probes of both. This probe
          # looks inside the container instead. It gives up before the others, so that the old pod outlasts a new one that hangs.
          startupProbe:
            exec: { command: [node, -e, 'fs.accessSync("/tmp/overlayd-has-taken-over")'] }
            periodSeconds: 3
            timeoutSeconds: 10
            failureThreshold: 40
          readinessProbe:
            httpGet: { host: 127.0.0.1, port: 9472, path: /readyz }
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 36
          livenessProbe:
            httpGet: { host: 127.0.0.1, port: 9472, path: /healthz }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 18
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - { name: run, mountPath: /run/overlayd }
            - { name: state, mountPath: /var/lib/overlayd }
            - { name: netns, mountPath: /run/netns, mountPropagation: HostToContainer }
            - { name: cni-bin, mountPath: /opt/cni/bin }
            - { name: cni-config, mountPath: /etc/cni/net.d }
            - { name: cgroups, mountPath: /run/host-cgroups }
      volumes:
        - { name: run, hostPath: { path: /run/overlayd, type: DirectoryOrCreate } }
        - { name: state, hostPath: { path: /var/lib/overlayd, type: DirectoryOrCreate } }
        - { name: netns, hostPath: { path: /run/netns, type: DirectoryOrCreate } }
        # The daemon raises the CPU weight of its own pod, whose cgroup a container does not always see.
        - { name: cgroups, hostPath: { path: /sys/fs/cgroup } }
        # If the container runtime looks for CNI plugins elsewhere, change these two paths.
        - { name: cni-bin, hostPath: { path: /opt/cni/bin, type: DirectoryOrCreate } }
        - { name: cni-config, hostPath: { path: /etc/cni/net.d, type: DirectoryOrCreate } }
