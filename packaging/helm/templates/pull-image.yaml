{{- /*
The hook that puts the new image on every Node before an upgrade stops any pod (../pull-image.js). It is not
needed if the image stays the same, or if each old pod keeps running until the new one has taken over.
*/ -}}
{{- $image := include "overlayd.image" . | fromJson -}}
{{- $strategy := include "overlayd.updateStrategy" .Values | fromYaml -}}
{{- $hasSurge := not (has (dig "rollingUpdate" "maxSurge" 0 $strategy | toString) (list "0" "0%")) -}}
{{- $running := lookup "apps/v1" "DaemonSet" "kube-system" "overlayd" -}}
{{- $pod := dig "spec" "template" "spec" dict $running -}}
{{- $container := $pod.containers | default (list dict) | first -}}
{{- $status := $running.status | default dict -}}
{{- $isRolledOut := eq (int $status.updatedNumberScheduled) (int $status.desiredNumberScheduled) -}}
{{- $isSame := and $isRolledOut (eq $image.name ($container.image | default "")) (ne $image.pullPolicy "Always") -}}
{{- if and (dig "pullFirst" true .Values.image) (not $hasSurge) (not $isSame) -}}

{{- /* The Job prefers the image that runs on all Nodes, so that it can explain why the new one is missing. */ -}}
{{- if not (and $isRolledOut $status.numberReady) -}}
  {{- $pod = pick .Values.AsMap "nodeSelector" "affinity" "imagePullSecrets" -}}
  {{- $container = dict "image" $image.name "imagePullPolicy" $image.pullPolicy -}}
{{- end -}}

{{- $hook := dict "helm.sh/hook" "pre-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" -}}
{{- $metadata := dict "name" "overlayd-pull" "namespace" "kube-system" "annotations" $hook | toJson -}}
apiVersion: v1
kind: ServiceAccount
metadata: {{ $metadata }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{ $metadata }}
rules:
  - { apiGroups: [''], resources: [pods], verbs: [list] }
  - { apiGroups: [''], resources: [pods/ephemeralcontainers], verbs: [patch] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{ $metadata }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: overlayd-pull }
subjects: [{ kind: ServiceAccount, name: overlayd-pull, namespace: kube-system }]
---
apiVersion: batch/v1
kind: Job
metadata:
  name: overlayd-pull
  namespace: kube-system
  annotations: {{ merge (dict "helm.sh/hook-weight" "1" "helm.sh/hook-output-log-policy" "hook-failed") $hook | toJson }}
spec:
  backoffLimit: 0
  # Helm leaves a Job that has failed or timed out, so that its log can be read.
  activeDeadlineSeconds: 3600
  ttlSecondsAfterFinished: 86400
  template:
    # The pod has neither requests nor a priority, so it fits on a busy node, and evicts no pod.
    spec:
      restartPolicy: Never
      serviceAccountName: overlayd-pull
      # The upgrade may be the repair of the pod network.
      hostNetwork: true
      enableServiceLinks: false
      nodeSelector: {{ merge dict ($pod.nodeSelector | default dict) (dict "kubernetes.io/os" "linux") | toJson }}
      affinity: {{ $pod.affinity | default dict | toJson }}
      imagePullSecrets: {{ $pod.imagePullSecrets | default list | toJson }}
      # A toleration of all taints would let the scheduler choose a node that is down.
      tolerations:
        - { key: CriticalAddonsOnly, operator: Exists }
        - { key: node-role.kubernetes.io/control-plane, operator: Exists }
        - { key: node.kubernetes.io/network-unavailable, operator: Exists }
        - { key: node.kubernetes.io/not-ready, operator: Exists }
        - { key: node.kubernetes.io/unschedulable, operator: Exists }
        {{- range .Values.tolerations }}
        {{- if .key }}
        - {{ toJson . }}
        {{- end }}
        {{- end }}
      containers:
        - name: pull
          image: {{ $container.image }}
          imagePullPolicy: {{ eq $container.imagePullPolicy "Never" | ternary "Never" "IfNotPresent" }}
          command: [node, --input-type=module, --eval, {{ .Files.Get "pull-image.js" | toJson }}]
          env:
            - { name: IMAGE, value: {{ quote $image.name }} }
            - { name: PULL_POLICY, value: {{ $image.pullPolicy }} }
            {{- range $name, $value := pick (.Values.env | default dict) "KUBERNETES_SERVICE_HOST" "KUBERNETES_SERVICE_PORT" }}
            - { name: {{ $name }}, value: {{ quote $value }} }
            {{- end }}
          securityContext:
            runAsUser: 65534
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          terminationMessagePolicy: FallbackToLogsOnError
{{- end }}
