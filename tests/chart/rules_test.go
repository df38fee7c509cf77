package chart

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	monitoring "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	core "k8s.io/api/core/v1"
	rbac "k8s.io/api/rbac/v1"
	"sigs.k8s.io/yaml"
)

const ruleSources = `
rules:
  files:
    slo: {forEach: cluster, groups: [{name: g, rules: [{alert: A, expr: up, labels: {a: '{{ $value }}'}}]}]}
  configMaps: [{name: team.a, tenant: a}]
  prometheusRules:
    - selector:
        matchLabels: {team: a}
        matchExpressions:
          - {key: tier, operator: NotIn, values: [dev, test]}
          - {key: local, operator: DoesNotExist}
      namespaces: [a, b]
      tenant: a
`

func assertYAML(t *testing.T, actual, expected string) {
	t.Helper()
	var values [2]any
	for i, text := range []string{actual, expected} {
		if err := yaml.Unmarshal([]byte(text), &values[i]); err != nil {
			t.Fatal(err)
		}
	}
	if !reflect.DeepEqual(values[0], values[1]) {
		t.Errorf("got:\n%s\nexpected:%s", actual, expected)
	}
}

func TestRuleSourcesAreConfiguredAndMounted(t *testing.T) {
	objects := installed(t, withWorkers+ruleSources+"config: {ruler: {rule_files: [/own], query_offset: 0}}")
	assertYAML(t, objects["ConfigMap varve"].(*core.ConfigMap).Data["varve.yaml"], `
ruler:
  query_offset: 0
  rule_files:
    - /own
    - {path: /etc/varve-rules/files/slo.yaml, for_each: cluster}
    - {path: /etc/varve-rules/configmaps/team.a/*, tenant: a}
  kubernetes:
    prometheus_rules:
      - {label_selector: 'team=a,tier notin (dev,test),!local', namespaces: [a, b], tenant: a}`)
	assertYAML(t, objects["ConfigMap varve-rule-files"].(*core.ConfigMap).Data["slo.yaml"], `
groups: [{name: g, rules: [{alert: A, expr: up, labels: {a: '{{ $value }}'}}]}]`)
	for i, pod := range pods(objects) {
		files := mounted(t, pod.Spec, "/etc/varve-rules/files").ConfigMap
		existing := mounted(t, pod.Spec, "/etc/varve-rules/configmaps/team.a").ConfigMap
		if files.Name != "varve-rule-files" || existing.Name != "team.a" || !*existing.Optional {
			t.Errorf("volumes %v", pod.Spec.Volumes)
		}
		if isRuler := i == 0; *pod.Spec.AutomountServiceAccountToken != isRuler {
			t.Errorf("only rulers need a token, but %v differs", pod.Labels)
		}
	}
}

func TestEditingRulesDoesNotRestartPods(t *testing.T) {
	before := pods(installed(t, withWorkers+ruleSources))
	after := pods(installed(t, withWorkers+strings.Replace(ruleSources, "expr: up", "expr: down", 1)))
	if !reflect.DeepEqual(before, after) {
		t.Errorf("the pods changed from %v to %v", before, after)
	}
}

func TestOnlySelectedNamespacesMayBeListed(t *testing.T) {
	list := []rbac.PolicyRule{{
		APIGroups: []string{"monitoring.coreos.com"},
		Resources: []string{"prometheusrules"},
		Verbs:     []string{"list"},
	}}
	for values, expected := range map[string][]string{
		"":                               nil,
		"rules: {prometheusRules: [{}]}": {"monitoring"},
		"rules: {prometheusRules: [{namespaces: [a, b]}, {namespaces: [b]}]}":    {"a", "b"},
		"rules: {prometheusRules: [{namespaces: [a]}, {allNamespaces: true}]}":   {"*"},
		"rules: {prometheusRules: [{namespaces: [a]}]}\nrbac: {create: false}\n": nil,
	} {
		objects := installed(t, withWorkers+values)
		var scopes []string
		grant := func(scope string, rules []rbac.PolicyRule) {
			if scopes = append(scopes, scope); !reflect.DeepEqual(rules, list) {
				t.Errorf("%q grants %v", values, rules)
			}
		}
		for _, object := range objects {
			switch role := object.(type) {
			case *rbac.Role:
				grant(role.Namespace, role.Rules)
			case *rbac.ClusterRole:
				grant("*", role.Rules)
			}
		}
		if slices.Sort(scopes); !slices.Equal(scopes, expected) {
			t.Errorf("%q: got %v", values, scopes)
		}
		if *pods(objects)[0].Spec.AutomountServiceAccountToken != (values != "") {
			t.Errorf("%q: the token must be mounted only if objects are selected", values)
		}
	}
}

func TestAlertsLinkToTheConfiguredRunbooks(t *testing.T) {
	for url, page := range map[string]string{
		"":                                "docs/operations/runbooks.md",
		"https://wiki.test/runbooks.html": "https://wiki.test/runbooks.html",
	} {
		objects := installed(t, shared+"defaultRules: {create: true, runbookUrl: '"+url+"'}")
		for _, rule := range objects["PrometheusRule varve"].(*monitoring.PrometheusRule).Spec.Groups[0].Rules {
			if link := rule.Annotations["runbook_url"]; link != page+"#"+strings.ToLower(rule.Alert) {
				t.Errorf("%s links to %q", rule.Alert, link)
			}
		}
	}
}

func TestAlertsCanBeDisabledAndLabeled(t *testing.T) {
	alerts := func(options string) []monitoring.Rule {
		objects := installed(t, shared+"defaultRules: {create: true, "+options+"}")
		return objects["PrometheusRule varve"].(*monitoring.PrometheusRule).Spec.Groups[0].Rules
	}
	expected := slices.DeleteFunc(alerts(""), func(rule monitoring.Rule) bool { return rule.Alert == "VarveDown" })
	for _, rule := range expected {
		rule.Labels["team"], rule.Annotations["chat"] = "a", "b"
	}
	actual := alerts("disabled: {VarveDown: true, VarveNoLeader: false}, additionalRuleLabels: {team: a}, additionalRuleAnnotations: {chat: b}")
	if !reflect.DeepEqual(actual, expected) {
		t.Errorf("got %v", actual)
	}
}
