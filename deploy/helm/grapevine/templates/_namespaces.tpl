{{/* The value namespaces as JSON: the arguments of each `namespace` line. Fails for what a node would refuse. */}}
{{- define "grapevine.namespaceLines" -}}
{{- $lines := list }}
{{- $owners := dict }}
{{- $databases := max (get .Values.config "databases" | default 16) (get .Values.config "cluster-databases" | default 1) }}
{{- range $name, $each := .Values.namespaces }}
{{- $db := int $each.db }}
{{- if ge $db $databases }}
{{- fail (printf "namespaces.%s: db must be below %d (config.databases)" $name $databases) }}
{{- end }}
{{- if and $each.maxTtlSeconds (gt (int $each.defaultTtlSeconds) (int $each.maxTtlSeconds)) }}
{{- fail (printf "namespaces.%s: defaultTtlSeconds must not exceed maxTtlSeconds" $name) }}
{{- end }}
{{- $words := list $name "DB" $db }}
{{- range $each.prefixes | default (list "") }}
{{- $place := printf "the prefix %q of database %d" . $db }}
{{- with get $owners $place }}
{{- fail (printf "namespaces.%s: %s already belongs to %s" $name $place .) }}
{{- end }}
{{- $_ := set $owners $place $name }}
{{- with . }}{{ $words = concat $words (list "PREFIX" (quote . | replace " " `\x20`)) }}{{ end }}
{{- end }}
{{- with $each.maxmemory }}{{ $words = concat $words (list "MAXMEMORY" .) }}{{ end }}
{{- if not (dig "evict" true $each) }}{{ $words = append $words "EVICT no" }}{{ end }}
{{- with $each.defaultTtlSeconds }}{{ $words = concat $words (list "DEFAULT-TTL" (int .)) }}{{ end }}
{{- with $each.maxTtlSeconds }}{{ $words = concat $words (list "MAX-TTL" (int .)) }}{{ end }}
{{- $lines = append $lines (join " " $words) }}
{{- end }}
{{- toJson $lines }}
{{- end }}
