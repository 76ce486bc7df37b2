{{- /* "npm run manifest" copies the YAML comments of the templates into the plain manifest. */ -}}
{{- include "overlayd.checkValues" .Values -}}
{{- $image := include "overlayd.image" . | fromJson -}}
{{- $network := include "overlayd.network" . | fromJson -}}
{{- $metrics := .Values.metrics -}}
{{- $running := lookup "apps/v1" "DaemonSet" "kube-system" "overlayd" -}}
{{- /* An empty host means the Node's address. An absent one would keep the host of an adopted DaemonSet. */ -}}
{{- $probeHost := $metrics.enabled | ternary "''" "127.0.0.1" -}}
apiVersion: apps/v1
kind: DaemonSet
metadata: { name: overlayd, namespace: kube-system, labels: { app: overlayd } }
spec:
  selector: { matchLabels: { app: overlayd } }
  # With maxSurge 1 and maxUnavailable 0, the new pod starts beside the old one and takes over. On a full node, it evicts
  # other pods for that. Declare no "ports": they would keep such a pod off the node.
  updateStrategy: {{ include "overlayd.updateStrategy" .Values }}
  # Set no "minReadySeconds", which can stall a rollout. The startup probe waits for ten seconds instead.
  {{- /* A DaemonSet that Helm adopts from an earlier manifest would keep its value. */}}
  {{- if dig "spec" "minReadySeconds" 0 $running }}
  minReadySeconds: 0
  {{- end }}
  template:
    metadata:
      labels: { app: overlayd }
      {{- with .Values.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      hostNetwork: true
      serviceAccountName: overlayd
      priorityClassName: system-node-critical
      {{- /* The fallbacks are for "helm upgrade --reuse-values" from a chart without these values. */}}
      tolerations:
        {{- toYaml (dig "tolerations" (list (dict "operator" "Exists")) .Values.AsMap) | nindent 8 }}
      nodeSelector:
        {{- toYaml (merge dict (.Values.nodeSelector | default dict) (dict "kubernetes.io/os" "linux")) | nindent 8 }}
      {{- with .Values.affinity }}
      affinity: {{ toJson . }}
      {{- end }}
      # Otherwise a Service named "overlayd" would set variables that the daemon reads as options.
      enableServiceLinks: false
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{ toJson . }}
      {{- end }}
      containers:
        - name: overlayd
          {{- if eq $image.pullPolicy "Never" }}
          # Import this image on every node. Or put a registry's name before it, and remove the second line.
          {{- end }}
          image: {{ $image.name }}
          imagePullPolicy: {{ $image.pullPolicy }}
          args: [run, --kubernetes]
          env:
            # A new pod network is encrypted unless this is 'false'. With 'true', an existing one becomes encrypted too.
            {{- if hasKey $network "wanted" }}
            - { name: OVERLAYD_ENCRYPTED, value: '{{ $network.wanted }}' }
            {{- else if and .Release.IsInstall $running }}
            {{- /* A DaemonSet that Helm adopts from a manifest would keep its value. */}}
            - { name: OVERLAYD_ENCRYPTED, value: '' }
            {{- else }}
            # - { name: OVERLAYD_ENCRYPTED, value: 'false' }
            {{- end }}
            # The default is the /16 around the first Node's podCIDR. Set it to the clusterCIDR if that is larger.
            {{- with .Values.podSubnet }}
            - { name: OVERLAYD_POD_SUBNET, value: {{ quote . }} }
            {{- else }}
            # - { name: OVERLAYD_POD_SUBNET, value: 10.244.0.0/16 }
            {{- end }}
            - { name: OVERLAYD_NODE_NAME, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
            {{- if not (hasKey (.Values.env | default dict) "OVERLAYD_ADVERTISE_ADDR") }}
            - { name: OVERLAYD_ADVERTISE_ADDR, valueFrom: { fieldRef: { fieldPath: status.hostIP } } }
            {{- end }}
            {{- if $metrics.enabled }}
            - { name: HOST_IP, valueFrom: { fieldRef: { fieldPath: status.hostIP } } }
            - { name: OVERLAYD_METRICS_ADDR, value: '[$(HOST_IP)]:{{ $metrics.port }}' }
            {{- else if ne (int $metrics.port) 9472 }}
            - { name: OVERLAYD_METRICS_ADDR, value: '127.0.0.1:{{ $metrics.port }}' }
            {{- end }}
            {{- range $name, $value := .Values.env }}
            - { name: {{ $name }}, value: {{ kindIs "string" $value | ternary $value (toJson $value) | toJson }} }
            {{- end }}
          # runc 1.2.0 to 1.2.3 deny /dev/net/tun to other containers.
          securityContext: { privileged: true }
          # Without a CPU request, the daemon would have the lowest weight on a busy node. A CPU limit would delay packets.
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          # With maxSurge, both pods share the node's ports, and the running daemon answers the HTTP probes of both. This probe
          # looks inside the container instead. It gives up before the others, so that the old pod outlasts a new one that hangs.
          startupProbe:
            exec: { command: [node, -e, 'fs.accessSync("/tmp/overlayd-has-taken-over")'] }
            periodSeconds: 3
            timeoutSeconds: 10
            failureThreshold: {{ div .Values.startupSeconds 3 }}
          readinessProbe:
            httpGet: { host: {{ $probeHost }}, port: {{ $metrics.port }}, path: /readyz }
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: {{ div (add .Values.startupSeconds 60) 5 }}
          livenessProbe:
            httpGet: { host: {{ $probeHost }}, port: {{ $metrics.port }}, path: /healthz }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: {{ div (add .Values.startupSeconds 60) 10 }}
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
        - { name: cni-bin, hostPath: { path: {{ .Values.cni.binDir }}, type: DirectoryOrCreate } }
        - { name: cni-config, hostPath: { path: {{ .Values.cni.confDir }}, type: DirectoryOrCreate } }
