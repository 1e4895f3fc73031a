{{/*
What a node would refuse, one line per problem, so that no rollout stops a working pod for it.
Takes (list RULES GIVEN): parameters.json, and the result of grapevine.parameters.
*/}}
{{- define "grapevine.parameterProblems" -}}
{{- $known := first . }}
{{- $units := dict "" 1 "b" 1 "k" 1e3 "kb" 1024 "m" 1e6 "mb" 1048576 "g" 1e9 "gb" 1073741824 }}
{{- $quoted := `"(\\.|[^"\\])*"|'(\\'|[^'])*'` }}
{{- $word := printf `[^\s"']*(%s)?` $quoted }}
{{- $plain := dict }}
{{- range $name, $lines := last . }}
{{- $rule := get $known.rules $name }}
{{- if not (hasKey $known.rules $name) }}
there is no parameter {{ $name }}: see docs/reference/parameters.md
{{- else if $rule.refused }}
{{ $name }} is not possible: {{ $rule.refused }}
{{- else }}
{{- range $lines }}
{{- $text := regexReplaceAll `["']` (regexReplaceAll `\s+` (trim .) " ") "" }}
{{- $valid := regexMatch ($rule.pattern | default "") $text }}
{{- if and $valid $rule.forbidden }}
{{- $valid = not (regexMatch $rule.forbidden $text) }}
{{- end }}
{{- if and $valid (hasKey $rule "low") (ne (lower $text) "auto") }}
{{- $unit := regexFind "[a-z]*$" (lower $text) }}
{{- $number := mulf (trimSuffix $unit (lower $text) | default "0") (get $units $unit) }}
{{- $valid = or (and (ge $number $rule.low) (le $number $rule.high)) (and $rule.zero (eq $number 0.0)) }}
{{- end }}
{{- if and $valid $rule.minutes }}
{{- $at := regexSplit "[:-]" $text 4 }}
{{- $minutes := addf 1440 (mulf 60 (subf (index $at 2) (index $at 0))) (subf (index $at 3) (index $at 1)) }}
{{- $valid = ge (mod (int $minutes) 1440) (int $rule.minutes) }}
{{- end }}
{{- if not (regexMatch (printf `^%s(\s+%s)*$` $word $word) .) }}
{{ $name }}: a quote is not closed, or text follows it
{{- else if or (and (not (trim .)) (ne $name "save")) (and (ne $name "user") (regexMatch `\S\s+#` (regexReplaceAll $quoted . "x"))) }}
{{ $name }}: write a value without a comment, or quote it
{{- else if not $valid }}
{{ $name }} cannot be '{{ $text }}': it must be {{ $rule.expected }}
{{- else }}
{{- $_ := set $plain $name (lower $text) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- range $known.pairs }}
{{- $longer := get $plain .longer.name | default (get $plain .longer.alias) | default .longer.default | int64 }}
{{- $shorter := get $plain .shorter.name | default (get $plain .shorter.alias) | default .shorter.default | int64 }}
{{- if lt $longer (mul .times $shorter) }}
{{ .longer.name }} ({{ $longer }}) must be at least {{ .times }} x {{ .shorter.name }} ({{ $shorter }})
{{- end }}
{{- end }}
{{- end }}
