{{- /* "helm upgrade --reuse-values" passes no defaults for the values that the earlier chart lacked. */ -}}
{{- define "overlayd.updateStrategy" -}}
  {{- $strategy := .updateStrategy | default dict -}}
  {{- $rolling := $strategy.rollingUpdate | default dict -}}
  {{- $surge := dig "maxSurge" 0 $rolling -}}
  {{- $hasSurge := not (has (toString $surge) (list "0" "0%")) -}}
  {{- $unavailable := dig "maxUnavailable" ($hasSurge | ternary 0 1) $rolling -}}
  {{- if eq ($strategy.type | default "") "OnDelete" -}}
    { type: OnDelete }
  {{- else if ne $hasSurge (has (toString $unavailable) (list "0" "0%")) -}}
    {{- fail "Exactly one of maxSurge and maxUnavailable in updateStrategy.rollingUpdate must be 0. Set both." -}}
  {{- else -}}
    { type: RollingUpdate, rollingUpdate: { maxSurge: {{ toJson $surge }}, maxUnavailable: {{ toJson $unavailable }} } }
  {{- end -}}
{{- end -}}
