package chart

import (
	"slices"
	"testing"

	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
	policy "k8s.io/api/policy/v1"
	rbac "k8s.io/api/rbac/v1"
)

// variables returns the value or the source field of each environment variable of a pod.
func variables(pod core.PodTemplateSpec) map[string]string {
	values := map[string]string{}
	for _, variable := range pod.Spec.Containers[0].Env {
		values[variable.Name] += variable.Value
		if source := variable.ValueFrom; source != nil && source.FieldRef != nil {
			values[variable.Name] += source.FieldRef.FieldPath
		}
	}
	return values
}

// Several StatefulSets would update in parallel, and several budgets would allow parallel evictions.
func TestAllZonesShareOneStatefulSetAndOneBudget(t *testing.T) {
	const name = "varve-zones.yaml"
	objects := installed(t, withWorkers+examples(t, name)[name])
	for key, object := range objects {
		switch object := object.(type) {
		case *apps.StatefulSet:
			// A release of 0.1.0 keeps its volumes only if the names and the immutable fields stay.
			set := object.Spec
			if object.Name != "varve" || set.VolumeClaimTemplates[0].Name != "data" || set.ServiceName != "varve-nodes" ||
				set.PodManagementPolicy != apps.ParallelPodManagement || *set.Replicas != 5 {
				t.Errorf("%s: %v", key, set)
			}
		case *policy.PodDisruptionBudget:
			if object.Name == "varve-queriers" {
				continue
			}
			if object.Name != "varve" || object.Spec.MaxUnavailable.IntValue() != 1 || len(object.Spec.Selector.MatchLabels) != 2 {
				t.Errorf("%s: %v", key, object.Spec)
			}
		}
	}
	if verbs := objects["ClusterRole monitoring:varve:nodes"].(*rbac.ClusterRole).Rules[0].Verbs; !slices.Equal(verbs, []string{"get"}) {
		t.Errorf("the role allows %v", verbs)
	}
	for i, pod := range pods(objects) {
		readsNode := variables(pod)["VARVE_ZONE_FROM_NODE"] == "spec.nodeName"
		if isStateful := i == 0; readsNode != isStateful || *pod.Spec.AutomountServiceAccountToken != isStateful {
			t.Errorf("only stateful pods read their node, but %v differs", pod.Labels)
		}
	}
}

func TestStatefulPodsAdvertiseTheirNames(t *testing.T) {
	const name = "$(STATEFUL_POD_NAME).varve-nodes.monitoring.svc:9095"
	for values, expected := range map[string]string{
		"":           name,
		"ipv6: true": name,
		"config: {rpc: {tls: {cert_file: a, server_name: b}}}":  name,
		"config: {rpc: {tls: {cert_file: a}}}":                  "",
		"config: {server: {advertise_address: '${HOST}:9095'}}": "",
		"env: [{name: VARVE_ADVERTISE_ADDRESS, value: ''}]":     "",
	} {
		objects := installed(t, withWorkers+values)
		stateful, worker := pods(objects)[0], pods(objects)[1]
		if address := variables(stateful)["VARVE_ADVERTISE_ADDRESS"]; address != expected {
			t.Errorf("%q: advertises %q", values, address)
		}
		if waitsForDNS := stateful.Spec.Containers[0].ReadinessProbe.InitialDelaySeconds > 30; waitsForDNS != (expected != "") {
			t.Errorf("%q: probe %v", values, stateful.Spec.Containers[0].ReadinessProbe)
		}
		if address := variables(worker)["VARVE_ADVERTISE_ADDRESS"]; address != "" {
			t.Errorf("%q: a worker advertises %q", values, address)
		}
		if !objects["Service varve-nodes"].(*core.Service).Spec.PublishNotReadyAddresses {
			t.Error("an unready pod has no DNS name")
		}
	}
}
