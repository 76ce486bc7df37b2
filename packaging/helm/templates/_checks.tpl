{{- /* The checks for which values.schema.json could not give a clear message. */ -}}
{{- define "overlayd.checkValues" -}}
  {{- $byte := `(25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)` -}}
  {{- $ipv4 := printf `(%s\.){3}%s/(3[0-2]|[12]?\d)` $byte $byte -}}
  {{- $ipv6 := `([[:xdigit:]]{0,4}:){2,7}[[:xdigit:]]{0,4}/(12[0-8]|1[01]\d|\d?\d)` -}}
  {{- $subnets := printf `^(%s(,%s)?|%s(,%s)?)?$` $ipv4 $ipv6 $ipv6 $ipv4 -}}
  {{- if not (regexMatch $subnets (.podSubnet | default "")) -}}
    {{- $example := "10.244.0.0/16 or 10.244.0.0/16,fd00:244::/56" -}}
    {{- fail (printf "podSubnet is %q. Give one subnet per address family, such as %s." .podSubnet $example) -}}
  {{- end -}}

  {{- if and .metrics.serviceMonitor.enabled (not .metrics.enabled) -}}
    {{- fail "metrics.serviceMonitor would have nothing to scrape. Set metrics.enabled too." -}}
  {{- end -}}

  {{- $reserved := dict
    "OVERLAYD_ENCRYPTED" "Use the value encrypted."
    "OVERLAYD_POD_SUBNET" "Use the value podSubnet."
    "OVERLAYD_METRICS_ADDR" "Use metrics.enabled and metrics.port, which the kubelet's probes follow."
    "OVERLAYD_NODE_NAME" "Each daemon must have the name of its Node."
    "OVERLAYD_SOCKET" "The pod shares only the default directory with its node."
    "OVERLAYD_STATE_DIR" "The pod shares only the default directory with its node."
  -}}
  {{- range $name, $value := .env -}}
    {{- if hasKey $reserved $name -}}
      {{- fail (printf "env.%s cannot be set. %s" $name (get $reserved $name)) -}}
    {{- else if not (regexMatch `^[A-Z][A-Z0-9_]*$` $name) -}}
      {{- fail (printf "env.%s is not the name of a variable. Write it like OVERLAYD_LOG_LEVEL." $name) -}}
    {{- else if and (kindIs "float64" $value) (ge (maxf $value (mulf $value -1)) 9007199254740992.0) -}}
      {{- fail (printf "env.%s is too large for a number, and Helm would round it. Put it in quotes." $name) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
