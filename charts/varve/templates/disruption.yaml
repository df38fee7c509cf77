{{- /* A partition with three replicas tolerates one unavailable pod, so all zones share one budget. */}}
{{- $budget := .Values.podDisruptionBudget | default dict }}
{{- $minimum := sub .Values.replicas 1 }}
{{- if or (gt (int $budget.maxUnavailable) 1) (lt (dig "minAvailable" $minimum $budget | int) $minimum) }}
{{- fail (printf "podDisruptionBudget would allow evicting two replicas of a partition; set maxUnavailable to at most 1, or minAvailable to at least %d" $minimum) }}
{{- end }}
{{- /* Two replicas need both pods for writes, so their budget allows no eviction by default. */}}
{{- if and (eq (int .Values.replicas) 2) (not (pick $budget "minAvailable" "maxUnavailable")) }}
{{- $budget = mergeOverwrite (dict "maxUnavailable" 0) $budget }}
{{- end }}
{{- dict "root" . "name" (include "varve.name" .) "selector" (include "varve.selector" .) "budget" $budget | include "varve.disruptionBudget" }}
