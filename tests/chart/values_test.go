package chart

import (
	"reflect"
	"testing"

	core "k8s.io/api/core/v1"
	policy "k8s.io/api/policy/v1"
)

func TestPodSettingsOfWorkersAffectNoOtherPods(t *testing.T) {
	const common = shared + `
nodeSelector: {disk: ssd}
tolerations: [{key: database}]
podAnnotations: {a: all, b: all}
env: [{name: A, value: all}, {name: B, value: all}]
livenessProbe: {periodSeconds: 7}
volume: {storageClass: fast}
workers:
  writers: {roles: [distributor]}
  queriers:
    roles: [querier]
`
	before, after := installed(t, common), installed(t, common+`
    nodeSelector: {capacity: spot}
    tolerations: []
    podAnnotations: {a: own}
    env: [{name: A, value: own}]
    livenessProbe: {failureThreshold: 9}
    volume: {size: 7Gi}
    podDisruptionBudget: {minAvailable: 50%}
`)
	for _, key := range []string{"StatefulSet varve", "Deployment varve-writers", "PodDisruptionBudget varve"} {
		expect(t, key, after[key], before[key])
	}
	pod := pods(after)[1]
	expect(t, "node selector", pod.Spec.NodeSelector, map[string]string{"capacity": "spot"})
	expect(t, "tolerations", len(pod.Spec.Tolerations), 0)
	expect(t, "annotations", pod.Annotations["a"]+" "+pod.Annotations["b"], "own all")
	expect(t, "variables", variables(pod)["A"]+" "+variables(pod)["B"], "own all")
	probe := pod.Spec.Containers[0].LivenessProbe
	expect(t, "probe", []int32{probe.PeriodSeconds, probe.FailureThreshold, probe.TimeoutSeconds}, []int32{7, 9, 10})
	claim := mounted(t, pod.Spec, "/data").Ephemeral.VolumeClaimTemplate.Spec
	expect(t, "volume", claim.Resources.Requests.Storage().String()+" "+*claim.StorageClassName, "7Gi fast")
	budget := after["PodDisruptionBudget varve-queriers"].(*policy.PodDisruptionBudget).Spec
	if budget.MinAvailable.StrVal != "50%" || budget.MaxUnavailable != nil || !selects(budget.Selector.MatchLabels, pod) {
		t.Errorf("budget %v", budget)
	}
}

func TestConventionalValuesTakeEffect(t *testing.T) {
	objects := installed(t, withWorkers+`
enabled: true
envFrom: [{configMapRef: {name: proxy}}]
service: {trafficDistribution: PreferClose}
podDisruptionBudget: {maxUnavailable: 0}
readinessProbe: {initialDelaySeconds: 60}
startupProbe: {failureThreshold: 30}
extraObjects:
  - {apiVersion: v1, kind: ConfigMap, metadata: {name: a, namespace: "{{ .Release.Namespace }}"}}
  - "{apiVersion: v1, kind: ConfigMap, metadata: {name: {{ .Release.Name }}-b, namespace: other}}"
`)
	for _, pod := range pods(objects) {
		varve := pod.Spec.Containers[0]
		expect(t, "envFrom", varve.EnvFrom[0].ConfigMapRef.Name, "proxy")
		expect(t, "readiness delay", varve.ReadinessProbe.InitialDelaySeconds, 60)
		expect(t, "probe paths", varve.ReadinessProbe.HTTPGet.Path+" "+varve.StartupProbe.HTTPGet.Path, "/-/ready /-/healthy")
	}
	for _, key := range []string{"Service varve", "Service varve-queriers"} {
		expect(t, key, *objects[key].(*core.Service).Spec.TrafficDistribution, "PreferClose")
	}
	expect(t, "budget", objects["PodDisruptionBudget varve"].(*policy.PodDisruptionBudget).Spec.MaxUnavailable.IntValue(), 0)
	if objects["ConfigMap a"] == nil || objects["ConfigMap other/varve-b"] == nil {
		t.Error("an extra object is missing")
	}
}

// `helm upgrade --reuse-values` omits the defaults that were added after release 0.1.0.
func TestMissingNewValuesEqualTheirDefaults(t *testing.T) {
	const values = withWorkers + "defaultRules: {create: true}\n"
	expect(t, "objects", installed(t, values+`---
{enabled: null, zoneFromNode: null, configCheck: null, readinessCheck: null, import: null,
 backup: null, restore: null, jobSecrets: null,
 envFrom: null, readinessProbe: null, livenessProbe: null, startupProbe: null,
 podDisruptionBudget: null, extraObjects: null, service: {trafficDistribution: null},
 defaultRules: {disabled: null, additionalRuleLabels: null, additionalRuleAnnotations: null}}
`), installed(t, values))
}

func expect[T any](t *testing.T, subject string, actual, expected T) {
	t.Helper()
	if !reflect.DeepEqual(actual, expected) {
		t.Errorf("%s: got %v, expected %v", subject, actual, expected)
	}
}

func TestBudgetOfTwoPodsAllowsNoEvictionByDefault(t *testing.T) {
	for values, expected := range map[string]int{
		"replicas: 1":                            1,
		"replicas: 2":                            0,
		"replicas: 3":                            1,
		"replicas: 2\npodDisruptionBudget: null": 0,
		"replicas: 2\npodDisruptionBudget: {maxUnavailable: 1}": 1,
	} {
		objects := installed(t, shared+values+"\nworkers: {a: {roles: [querier]}}")
		for name, count := range map[string]int{"varve": expected, "varve-a": 1} {
			budget := objects["PodDisruptionBudget "+name].(*policy.PodDisruptionBudget).Spec
			expect(t, values+": "+name, budget.MaxUnavailable.IntValue(), count)
		}
	}
}
