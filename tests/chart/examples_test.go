package chart

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	monitoring "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	core "k8s.io/api/core/v1"
	networking "k8s.io/api/networking/v1"
	"sigs.k8s.io/yaml"
)

// examples returns the contents of the example files that match a glob pattern.
func examples(t *testing.T, pattern string) map[string]string {
	t.Helper()
	paths, err := filepath.Glob("../../charts/varve/examples/" + pattern)
	if err != nil || len(paths) == 0 {
		t.Fatalf("no example matches %s: %v", pattern, err)
	}
	files := map[string]string{}
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		files[filepath.Base(path)] = string(text)
	}
	return files
}

// installed returns the objects that the chart renders for an example.
func installed(t *testing.T, example string) Objects {
	t.Helper()
	objects, err := render(t, example, "monitoring.coreos.com/v1/ServiceMonitor")
	if err != nil {
		t.Fatal(err)
	}
	return objects
}

// submatches returns the first capture group of every match.
func submatches(pattern, text string) []string {
	var groups []string
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		groups = append(groups, match[1])
	}
	return groups
}

// Some examples must be applied after varve.yaml, and all of them can be.
func TestExamplesRender(t *testing.T) {
	first := examples(t, "varve.yaml")["varve.yaml"]
	for name, example := range examples(t, "varve-*.yaml") {
		t.Run(name, func(t *testing.T) { installed(t, first+"---\n"+example) })
	}
}

func TestIngressExamplesUseTheProtocolOfThePods(t *testing.T) {
	all := examples(t, "varve*.yaml")
	for name, class := range map[string]string{"varve-eks.yaml": "alb", "varve-aks.yaml": "nginx"} {
		key := class + ".ingress.kubernetes.io/backend-protocol"
		protocol := func(more ...string) string {
			values := strings.Join(append([]string{all["varve.yaml"], all[name]}, more...), "---\n")
			return installed(t, values)["Ingress varve"].(*networking.Ingress).Annotations[key]
		}
		logins := all["varve-logins.yaml"]
		expect(t, name+" without TLS", protocol(), "")
		expect(t, name+" with TLS", protocol(logins), "HTTPS")
		expect(t, name+" with an annotation", protocol(logins, "ingress: {annotations: {"+key+": X}}"), "X")
	}
}

func TestBaseExampleLimitsEachCluster(t *testing.T) {
	var limits struct {
		Defaults struct {
			Total  int `json:"max_series"`
			Groups []struct {
				By    []string
				Limit int `json:"max_series"`
			} `json:"series_groups"`
		}
	}
	objects := installed(t, examples(t, "varve.yaml")["varve.yaml"])
	text := objects["ConfigMap varve"].(*core.ConfigMap).Data["limits.yaml"]
	if err := yaml.Unmarshal([]byte(text), &limits); err != nil {
		t.Fatal(err)
	}
	groups := limits.Defaults.Groups
	if len(groups) != 1 || !slices.Equal(groups[0].By, []string{"cluster"}) ||
		groups[0].Limit == 0 || groups[0].Limit >= limits.Defaults.Total {
		t.Errorf("one cluster can use all series:\n%s", text)
	}
}

func TestExamplesReferenceInstalledObjects(t *testing.T) {
	for _, name := range []string{"varve.yaml", "varve-trial.yaml"} {
		objects := installed(t, examples(t, name)[name])
		service := objects["Service varve"].(*core.Service)
		if service.Spec.Ports[0].Port != 9009 {
			t.Fatalf("%s: ports %v", name, service.Spec.Ports)
		}
		sources := objects["ConfigMap varve-datasources"].(*core.ConfigMap).Data["varve.yaml"]
		const root = "http://varve.monitoring.svc:9009"
		urls := append(submatches(`url: (\S+)`, sources), root, root+"/api/v1/write")
		uids := submatches(`uid: (\S+)`, sources)
		monitor := objects["ServiceMonitor varve"].(*monitoring.ServiceMonitor)
		for other, text := range examples(t, "*.yaml") {
			for _, url := range submatches(`(http://[^\s/]+\.svc\S*)`, text) {
				if !slices.Contains(urls, url) {
					t.Errorf("%s: %s is not one of %v", other, url, urls)
				}
			}
			for _, uid := range submatches(`datasourceUid: ([\w-]+)`, text) {
				if !slices.Contains(uids, uid) {
					t.Errorf("%s: data source %s is not one of %v", other, uid, uids)
				}
			}
			for _, release := range submatches(`--install (\S+) kube-prometheus-stack`, text) {
				if monitor.Labels["release"] != release {
					t.Errorf("%s: release %s does not select %v", other, release, monitor.Labels)
				}
			}
		}
	}
}

func TestPrometheusExamplesMatchOperatorSchema(t *testing.T) {
	for name, text := range examples(t, "kube-prometheus-stack*.yaml") {
		// The stack's chart nests the Secret reference one level deeper than the Operator.
		text = regexp.MustCompile(`existingSecret:\n +name: (.+)\n +key: (.+)`).
			ReplaceAllString(text, "{name: $1, key: $2}")
		var values struct {
			Prometheus struct{ PrometheusSpec map[string]any }
		}
		if err := yaml.Unmarshal([]byte(text), &values); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		spec, err := yaml.Marshal(values.Prometheus.PrometheusSpec)
		if err != nil {
			t.Fatal(err)
		}
		var prometheus monitoring.PrometheusSpec
		if err := yaml.UnmarshalStrict(spec, &prometheus); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		// These values are added to another example.
		if strings.Contains(name, "repair") {
			if len(prometheus.Containers) != 1 {
				t.Errorf("%s: expected one sidecar:\n%s", name, spec)
			}
			continue
		}
		writes := prometheus.RemoteWrite
		if len(writes) != 1 || !strings.HasSuffix(string(writes[0].URL), "/api/v1/write") {
			t.Errorf("%s: writes to %v", name, writes)
		}
		if *prometheus.Replicas != 2 || prometheus.ExternalLabels["cluster"] == "" {
			t.Errorf("%s: expected an HA pair with a cluster label:\n%s", name, spec)
		}
		thanos := prometheus.Thanos
		if strings.Contains(name, "thanos") && (thanos == nil || thanos.ObjectStorageConfig.Key == "") {
			t.Errorf("%s: the sidecar has no bucket", name)
		}
	}
}

// The Collector fails to start if a pipeline references an undefined component.
func TestCollectorPipelinesReferenceDefinedComponents(t *testing.T) {
	var collector struct {
		Spec struct {
			Config struct {
				Receivers, Processors, Exporters map[string]any
				Service                          struct {
					Pipelines map[string]struct{ Receivers, Processors, Exporters []string }
				}
			}
		}
	}
	text := examples(t, "opentelemetry-collector.yaml")["opentelemetry-collector.yaml"]
	if err := yaml.Unmarshal([]byte(text), &collector); err != nil {
		t.Fatal(err)
	}
	config := collector.Spec.Config
	metrics := config.Service.Pipelines["metrics"]
	for _, part := range []struct {
		named   []string
		defined map[string]any
	}{
		{metrics.Receivers, config.Receivers},
		{metrics.Processors, config.Processors},
		{metrics.Exporters, config.Exporters},
	} {
		if len(part.named) != len(part.defined) {
			t.Errorf("the pipeline references %v, but the configuration defines %v", part.named, part.defined)
		}
		for _, name := range part.named {
			if part.defined[name] == nil {
				t.Errorf("%s is not defined", name)
			}
		}
	}
}
