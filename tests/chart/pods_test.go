package chart

import (
	"maps"
	"slices"
	"strings"
	"testing"

	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
	networking "k8s.io/api/networking/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const withWorkers = shared + "workers: {queriers: {roles: [querier]}}\n"

// pods returns the templates of the stateful pods and of the workers named queriers.
func pods(objects Objects) []core.PodTemplateSpec {
	return []core.PodTemplateSpec{
		objects["StatefulSet varve"].(*apps.StatefulSet).Spec.Template,
		objects["Deployment varve-queriers"].(*apps.Deployment).Spec.Template,
	}
}

// mounted returns the volume that the Varve container mounts at a path.
func mounted(t *testing.T, pod core.PodSpec, path string) core.Volume {
	t.Helper()
	for _, mount := range pod.Containers[0].VolumeMounts {
		for _, volume := range pod.Volumes {
			if mount.MountPath == path && mount.Name == volume.Name {
				return volume
			}
		}
	}
	t.Fatalf("no volume is mounted at %s", path)
	return core.Volume{}
}

func TestExtraValuesReachAllPods(t *testing.T) {
	digest := "sha256:" + strings.Repeat("0f", 32)
	objects := installed(t, withWorkers+`
image: {tag: v1, digest: '`+digest+`'}
extraArgs: [--log=debug]
extraVolumes: [{name: ca, secret: {secretName: ca}}]
extraVolumeMounts: [{name: ca, mountPath: /etc/ca}]
extraContainers: [{name: proxy, image: proxy, ports: [{containerPort: 8443}]}]
initContainers: [{name: setup, image: setup}]
securityContext: {readOnlyRootFilesystem: false}
topologySpreadConstraints: [{topologyKey: rack, maxSkew: 2, whenUnsatisfiable: DoNotSchedule}]
`)
	for _, pod := range pods(objects) {
		spec, varve := pod.Spec, pod.Spec.Containers[0]
		if varve.Image != "varve:v1@"+digest || varve.Args[len(varve.Args)-1] != "--log=debug" {
			t.Errorf("image %s, arguments %v", varve.Image, varve.Args)
		}
		if mounted(t, spec, "/etc/ca").Secret.SecretName != "ca" {
			t.Errorf("volumes %v", spec.Volumes)
		}
		if spec.Containers[1].Name != "proxy" || spec.InitContainers[0].Name != "setup" {
			t.Errorf("containers %v and %v", spec.Containers, spec.InitContainers)
		}
		if context := varve.SecurityContext; *context.ReadOnlyRootFilesystem || context.Capabilities == nil {
			t.Errorf("the value is not merged with the defaults: %v", context)
		}
		spread := spec.TopologySpreadConstraints
		const name = "app.kubernetes.io/name"
		if len(spread) != 1 || spread[0].MaxSkew != 2 || spread[0].LabelSelector.MatchLabels[name] != pod.Labels[name] {
			t.Errorf("%s: constraints %v", pod.Labels[name], spread)
		}
	}
	isProxy := func(port networking.NetworkPolicyPort) bool { return port.Port.IntValue() == 8443 }
	rules := objects["NetworkPolicy varve"].(*networking.NetworkPolicy).Spec.Ingress
	if !slices.ContainsFunc(rules[len(rules)-1].Ports, isProxy) {
		t.Errorf("the NetworkPolicy blocks the extra container: %v", rules)
	}
}

func TestOpenShiftExampleSetsNoIDs(t *testing.T) {
	const name = "varve-openshift.yaml"
	for _, pod := range pods(installed(t, withWorkers+examples(t, name)[name])) {
		context := pod.Spec.SecurityContext
		if context.RunAsUser != nil || context.RunAsGroup != nil || context.FSGroup != nil || !*context.RunAsNonRoot {
			t.Errorf("got %v", context)
		}
	}
}

func TestNameAndCommonLabelsApplyToAllObjects(t *testing.T) {
	values := strings.Replace(everything, "{name: varve, ", "{", 1) + ruleSources
	objects := installed(t, values+"fullnameOverride: tsdb\ncommonLabels: {team: metrics}\n")
	for key, object := range objects {
		if object := object.(meta.Object); !strings.Contains(object.GetName(), "tsdb") || object.GetLabels()["team"] != "metrics" {
			t.Errorf("%s has the labels %v", key, object.GetLabels())
		}
	}
	// Selectors and volume claims are immutable, so they must not have the labels.
	set := objects["StatefulSet tsdb"].(*apps.StatefulSet).Spec
	selector := map[string]string{"app.kubernetes.io/name": "varve", "app.kubernetes.io/instance": "varve"}
	if !maps.Equal(set.Selector.MatchLabels, selector) || len(set.VolumeClaimTemplates[0].Labels) > 0 {
		t.Errorf("selector %v, claims %v", set.Selector, set.VolumeClaimTemplates)
	}
	worker := objects["Deployment tsdb-queriers"].(*apps.Deployment).Spec
	if set.Template.Labels["team"] != "metrics" || worker.Template.Labels["team"] != "metrics" {
		t.Errorf("pod labels %v and %v", set.Template.Labels, worker.Template.Labels)
	}
}

func TestAllPodsHaveRequestsAndMemoryLimits(t *testing.T) {
	for resources, expected := range map[string][2]string{
		"{}":                         {"4Gi 4Gi", "2Gi 2Gi"},
		"{requests: {cpu: 1}}":       {"4Gi 4Gi", "2Gi 2Gi"},
		"{limits: {cpu: 100m}}":      {"4Gi 4Gi", "2Gi 2Gi"},
		"{limits: {memory: 512Mi}}":  {"512Mi 512Mi", "512Mi 512Mi"},
		"{requests: {memory: 16Gi}}": {"16Gi 16Gi", "16Gi 16Gi"},
		"{requests: {memory: 1Gi}, limits: {memory: 3Gi}}": {"1Gi 3Gi", "1Gi 3Gi"},
	} {
		workers := "workers: {queriers: {roles: [querier], resources: " + resources + "}}\n"
		for i, pod := range pods(installed(t, shared+workers+"resources: "+resources)) {
			actual := pod.Spec.Containers[0].Resources
			memory := actual.Requests.Memory().String() + " " + actual.Limits.Memory().String()
			hasDefaultCPU := actual.Requests.Cpu().String() == "250m"
			if memory != expected[i] || hasDefaultCPU == strings.Contains(resources, "cpu") {
				t.Errorf("%s: resources %v", resources, actual)
			}
		}
	}
}
