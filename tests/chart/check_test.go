package chart

import (
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	batch "k8s.io/api/batch/v1"
	core "k8s.io/api/core/v1"
)

func TestUpgradeChecksTheNewConfigurationInCopiesOfTheConfigMaps(t *testing.T) {
	objects := installed(t, everything+ruleSources+"extraArgs: [--config-expand-env]\nextraContainers: [{name: proxy, image: proxy}]")
	job := objects["Job varve-check"].(*batch.Job)
	check, server := job.Spec.Template, pods(objects)[0]
	if len(check.Spec.Containers) != 1 || check.Spec.Affinity.PodAntiAffinity != nil || job.Annotations["helm.sh/hook"] != "pre-upgrade" {
		t.Fatalf("got %v", job)
	}
	container, original := check.Spec.Containers[0], server.Spec.Containers[0]
	if !slices.Equal(container.Command, []string{"varve", "config", "check"}) || !slices.Equal(container.Args, original.Args) ||
		container.Image != original.Image || !reflect.DeepEqual(container.EnvFrom, original.EnvFrom) ||
		!reflect.DeepEqual(container.Resources.Limits, original.Resources.Limits) || container.ReadinessProbe != nil {
		t.Errorf("got %v", container)
	}
	if mounted(t, check.Spec, "/etc/varve-secrets/logins").Secret == nil || mounted(t, check.Spec, "/data").EmptyDir == nil {
		t.Errorf("volumes %v", check.Spec.Volumes)
	}
	const name = "app.kubernetes.io/name"
	if check.Labels[name] == server.Labels[name] {
		t.Errorf("the Services and the disruption budget select %v", check.Labels)
	}

	files := func(pod core.PodTemplateSpec, path string, isHook bool) map[string]string {
		object := objects["ConfigMap "+mounted(t, pod.Spec, path).ConfigMap.Name].(*core.ConfigMap)
		if _, found := object.Annotations["helm.sh/hook"]; found != isHook {
			t.Errorf("%s has the annotations %v", object.Name, object.Annotations)
		}
		return object.Data
	}
	if rules := "/etc/varve-rules/files"; !maps.Equal(files(check, rules, true), files(server, rules, false)) {
		t.Error("the rule files differ")
	}
	// The ConfigMaps of other owners are not checked.
	expected := files(server, "/etc/varve", false)
	before, after, _ := strings.Cut(expected["varve.yaml"], "  - path: /etc/varve-rules/configmaps/team.a/*\n    tenant: a\n")
	if after == "" {
		t.Fatalf("the server does not load the ConfigMap:\n%s", before)
	}
	expected["varve.yaml"] = before + after
	if actual := files(check, "/etc/varve", true); !maps.Equal(actual, expected) {
		t.Errorf("got %q, expected %q", actual, expected)
	}
}

func TestCheckGetsNoClientTokenAndNoAPIToken(t *testing.T) {
	objects := installed(t, shared+ruleSources+"env: [{name: VARVE_TOKEN, valueFrom: {secretKeyRef: {name: operator, key: a}}}]")
	pod := objects["Job varve-check"].(*batch.Job).Spec.Template
	expect(t, "Secrets", secrets(pod), "")
	expect(t, "API token", *pod.Spec.AutomountServiceAccountToken, false)
}

func TestConflictingValuesAndMalformedRulesAreRejected(t *testing.T) {
	group := func(fields string) string { return "rules: {files: {a: {groups: [{name: g, " + fields + "}]}}}\n" }
	for _, test := range [][2]string{
		{"config: {bucket: {objstore_config_file: a}}", "only one of bucket.url"},
		{"limits: {defaults: {max_series: 1}}\nconfig: {limits: {file: a}}", "limits replaces config.limits"},
		{"enabled: false", "only if a parent chart"},
		{"podDisruptionBudget: {maxUnavailable: 2}", "evicting two replicas"},
		{"podDisruptionBudget: {minAvailable: 1}", "minAvailable to at least 2"},
		{"podDisruptionBudget: {minAvailable: 2, maxUnavailable: 1}", "remove one"},
		{"podDisruptionBudget: {maxUnavailable: 50%}", "/podDisruptionBudget/maxUnavailable"},
		{"readinessProbe: {initialDelaySeconds: 0}", "must be at least 35"},
		{"defaultRules: {disabled: {VarveDow: true}}", "unknown alert VarveDow"},
		{"workers: {a: {roles: [querier], volume: {storageClass: a}}}", "/workers/a/volume"},
		{"import: {enabled: true}", "the import has no source"},
		{"---\n{replicas: 1, bucket: {url: ''}, import: {enabled: true}}", "import.enabled requires bucket.url"},
		{"access: {https: true}", "access.https requires"},
		{"zoneFromNode: true\nconfig: {cluster: {zone: a}}", "only one of zoneFromNode"},
		{"config: {cluster: {node_name: a}}", "node_name must differ"},
		{"config: {server: {advertise_address: 'a:1'}}", "advertise_address must differ"},
		{group("rules: []") + "roles: [ingester, distributor, querier]", "no pod evaluates rules"},
		{"rules: {files: {a: {groups: [{name: g}, {name: g}]}}}", "repeats the group g"},
		{group("intervall: 1m"), "'intervall' not allowed"},
		{group("rules: [{alert: A, exp: up}]"), "'exp' not allowed"},
		{group("rules: [{alert: A, expr: up, for: 5 minutes}]"), "/groups/0/rules/0/for"},
		{group("rules: [{alert: A, record: a, expr: up}]"), "/groups/0/rules/0"},
		{group("rules: [{expr: up}]"), "/groups/0/rules/0"},
	} {
		if _, err := render(t, shared+test[0]); err == nil || !strings.Contains(err.Error(), test[1]) {
			t.Errorf("%q: got %v", test[0], err)
		}
	}
}
