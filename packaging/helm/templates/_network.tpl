{{- /*
Compares the values with the existing pod network, whose settings the daemons write into the Secret. Refuses
values that the daemons could not apply. The result is JSON:

- existing: the settings of the network, which are empty before the daemons have created it.
- wanted: the value "encrypted", if the user has written it.
- conflicts: the differences that only a new network can end.
*/ -}}
{{- define "overlayd.network" -}}
  {{- $entry := dig "data" "network" "" (lookup "v1" "Secret" "kube-system" "overlayd") | b64dec -}}
  {{- $existing := $entry | default "{}" | fromJson -}}
  {{- $result := dict "existing" $existing -}}

  {{- /* Until 0.10.0: "--reuse-values" passes the defaults of 0.8.0, which had encrypted=false and no recreateNetwork. */ -}}
  {{- $isOldDefault := and $existing (not .Values.encrypted) (not (hasKey .Values "recreateNetwork")) -}}
  {{- if and (kindIs "bool" .Values.encrypted) (not $isOldDefault) -}}
    {{- $_ := set $result "wanted" .Values.encrypted -}}
  {{- end -}}

  {{- $conflicts := list -}}
  {{- if and $existing.encrypted (not (dig "wanted" true $result)) -}}
    {{- $conflicts = append $conflicts "encrypted is false, but the existing pod network is encrypted." -}}
  {{- end -}}
  {{- $subnets := .Values.podSubnet | default "" | lower | splitList "," | compact | sortAlpha -}}
  {{- if and $existing $subnets (ne (join "," $subnets) (sortAlpha $existing.subnets | join ",")) -}}
    {{- $text := printf "podSubnet is %s, but the existing pod network has %s." .Values.podSubnet (join "," $existing.subnets) -}}
    {{- $conflicts = append $conflicts $text -}}
  {{- end -}}
  {{- if and $conflicts (not .Values.recreateNetwork) -}}
    {{- $fix := "Give the value that the network has. Or add \"--set recreateNetwork=true\", and recreate the network after the rollout, which interrupts all pods." -}}
    {{- fail (append $conflicts $fix | join " ") -}}
  {{- end -}}

  {{- set $result "conflicts" $conflicts | toJson -}}
{{- end -}}
