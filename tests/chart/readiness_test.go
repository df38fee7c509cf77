package chart

import (
	"fmt"
	"strings"
	"testing"

	"helm.sh/helm/v4/pkg/engine"
	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

// upgrade renders the values for an installed release. Each letter of states describes one pod,
// which is ready (r), unready (u), terminating (t) or missing (m).
func upgrade(t *testing.T, states, values string) error {
	t.Helper()
	objects := installed(t, fmt.Sprintf("%sreplicas: %d\n", shared, len(states)))
	existing := Objects{"StatefulSet varve": objects["StatefulSet varve"].(*apps.StatefulSet)}
	for ordinal, state := range states {
		pod := &core.Pod{}
		pod.Status.Conditions = []core.PodCondition{
			{Type: core.PodScheduled, Status: core.ConditionTrue},
			{Type: core.PodReady, Status: core.ConditionTrue},
		}
		switch state {
		case 'u':
			pod.Status.Conditions[1].Status = core.ConditionFalse
		case 't':
			pod.DeletionTimestamp = new(meta.Now())
		case 'm':
			continue
		}
		existing[fmt.Sprint("Pod varve-", ordinal)] = pod
	}
	lookup := func(_, kind, _, name string) (map[string]any, error) {
		if object, found := existing[kind+" "+name]; found {
			return runtime.DefaultUnstructuredConverter.ToUnstructured(object)
		}
		return map[string]any{}, nil
	}
	renderer := engine.Engine{CustomTemplateFuncs: map[string]any{"lookup": lookup}}
	_, err := renderWith(t, renderer, shared+values)
	return err
}

const nextImage = "image: {tag: next}\n"

func TestUpgradeIsRefusedIfItWouldStopAnotherPod(t *testing.T) {
	for _, test := range [][3]string{
		{"urr", nextImage, "(varve-0)"},
		{"rtr", nextImage, "(varve-1)"},
		{"rmu", nextImage, "(varve-1)"},
		{"rur", "config: {querier: {timeout: 3m}}", "(varve-1)"},
		{"ururr", nextImage + "replicas: 5", "(varve-0, varve-2)"},
	} {
		if err := upgrade(t, test[0], test[1]); err == nil || !strings.Contains(err.Error(), "not ready "+test[2]) {
			t.Errorf("%q: got %v", test, err)
		}
	}
}

func TestHarmlessUpgradesAndRepairsAreAllowed(t *testing.T) {
	for name, test := range map[string][2]string{
		"all pods are ready":               {"rrr", nextImage},
		"no pod is ready":                  {"umu", nextImage},
		"the unready pod is updated first": {"rru", nextImage},
		"the unready pods are removed":     {"rrruu", nextImage},
		"the missing pods are new":         {"rrr", nextImage + "replicas: 5"},
		"no pod restarts":                  {"urr", "replicas: 4"},
		"the check is disabled":            {"urr", nextImage + "readinessCheck: {enabled: false}"},
	} {
		if err := upgrade(t, test[0], test[1]); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}
