package chart

import (
	"strings"
	"testing"

	batch "k8s.io/api/batch/v1"
	core "k8s.io/api/core/v1"
	networking "k8s.io/api/networking/v1"
	policy "k8s.io/api/policy/v1"
)

const withImport = everything + "import: {enabled: true, args: ['s3://thanos']}\n---\n"

func importJob(t *testing.T, objects Objects) *batch.Job {
	t.Helper()
	for key, object := range objects {
		if job, isJob := object.(*batch.Job); isJob && strings.Contains(key, "-import-") {
			return job
		}
	}
	t.Fatal("no import Job")
	return nil
}

func TestImportReachesIngestersButReceivesNoTraffic(t *testing.T) {
	objects := installed(t, withImport+"workers: {import: {roles: [querier]}}")
	pod := importJob(t, objects).Spec.Template
	for key, object := range objects {
		switch object := object.(type) {
		case *core.Service:
			expect(t, key, selects(object.Spec.Selector, pod), false)
		case *policy.PodDisruptionBudget:
			expect(t, key, selects(object.Spec.Selector.MatchLabels, pod), false)
		case *networking.NetworkPolicy:
			expect(t, key, selects(object.Spec.Ingress[0].From[0].PodSelector.MatchLabels, pod), true)
		}
	}
}

func TestImportHasTheClusterIdentityAndCanComplete(t *testing.T) {
	objects := installed(t, withImport+`
startupProbe: {failureThreshold: 30}
extraContainers: [{name: proxy, image: proxy}]
import: {envFrom: [{secretRef: {name: thanos}}], resources: {limits: {memory: 1Gi}}}
`)
	pod := importJob(t, objects).Spec.Template
	varve := pod.Spec.Containers[0]
	expect(t, "account", pod.Spec.ServiceAccountName, "varve")
	expect(t, "identity label", pod.Labels["azure.workload.identity/use"], "true")
	expect(t, "Secrets", varve.EnvFrom[0].SecretRef.Name+" "+varve.EnvFrom[1].SecretRef.Name, "thanos keys")
	expect(t, "memory limit", varve.Resources.Limits.Memory().String(), "1Gi")
	expect(t, "containers", len(pod.Spec.Containers), 1)
	expect(t, "sidecar", *pod.Spec.InitContainers[0].RestartPolicy, core.ContainerRestartPolicyAlways)
	expect(t, "probes", [3]*core.Probe{varve.StartupProbe, varve.LivenessProbe, varve.ReadinessProbe}, [3]*core.Probe{})
	claim := objects["PersistentVolumeClaim "+mounted(t, pod.Spec, "/data").PersistentVolumeClaim.ClaimName]
	expect(t, "storage class", *claim.(*core.PersistentVolumeClaim).Spec.StorageClassName, "fast")
}

func TestChangedImportGetsANewNameAndRestartsNoServer(t *testing.T) {
	original := installed(t, withImport)
	expect(t, "servers", pods(original), pods(installed(t, everything)))
	for change, isReplaced := range map[string]bool{
		"replicas: 6":                                  false,
		"import: {args: ['s3://other']}":               true,
		"import: {volume: {size: 1Ti}}":                true,
		"import: {backoffLimit: 0}":                    true,
		"image: {tag: v2}":                             true,
		"fullnameOverride: " + strings.Repeat("a", 60): true,
	} {
		name := importJob(t, installed(t, withImport+change)).Name
		if (name != importJob(t, original).Name) != isReplaced || len(name) > 63 {
			t.Errorf("%s: the Job is named %s", change, name)
		}
	}
}
