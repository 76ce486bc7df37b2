{{- /* The name and the pull policy of the image, as JSON. */ -}}
{{- define "overlayd.image" -}}
  {{- $image := .Values.image -}}
  {{- /* A name without a registry would be pulled from Docker Hub, where this project has no image. */ -}}
  {{- $pullPolicy := $image.pullPolicy | default (eq $image.repository "overlayd" | ternary "Never" "IfNotPresent") -}}
  {{- $name := printf "%s:%s" $image.repository ($image.tag | default .Chart.AppVersion) -}}
  {{- dict "name" $name "pullPolicy" $pullPolicy | toJson -}}
{{- end -}}
