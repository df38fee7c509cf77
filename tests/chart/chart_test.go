// Package chart renders charts/varve with the Helm engine and strictly decodes the output into
// Kubernetes and Prometheus Operator types. A misspelled field therefore fails here instead of at a
// user's API server.
package chart

import (
	"maps"
	"path"
	"slices"
	"strings"
	"testing"

	monitoring "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	"helm.sh/helm/v4/pkg/chart/common"
	"helm.sh/helm/v4/pkg/chart/common/util"
	"helm.sh/helm/v4/pkg/chart/v2/loader"
	"helm.sh/helm/v4/pkg/engine"
	apps "k8s.io/api/apps/v1"
	autoscaling "k8s.io/api/autoscaling/v2"
	batch "k8s.io/api/batch/v1"
	core "k8s.io/api/core/v1"
	networking "k8s.io/api/networking/v1"
	policy "k8s.io/api/policy/v1"
	rbac "k8s.io/api/rbac/v1"
	"k8s.io/apimachinery/pkg/labels"
	gateway "sigs.k8s.io/gateway-api/apis/v1"
	"sigs.k8s.io/yaml"
)

// Objects holds the rendered objects, keyed by kind and name. Another namespace precedes the name.
type Objects map[string]any

// render renders the chart with the given values, for a cluster that also supports the given kinds.
func render(t *testing.T, values string, kinds ...string) (Objects, error) {
	t.Helper()
	return renderWith(t, engine.Engine{}, values, kinds...)
}

func renderWith(t *testing.T, renderer engine.Engine, values string, kinds ...string) (Objects, error) {
	t.Helper()
	chart, err := loader.Load("../../charts/varve")
	if err != nil {
		t.Fatal(err)
	}
	given, err := loader.LoadValues(strings.NewReader(values))
	if err != nil {
		t.Fatal(err)
	}
	cluster := common.DefaultCapabilities.Copy()
	cluster.APIVersions = append(slices.Clone(cluster.APIVersions), kinds...)
	release := common.ReleaseOptions{Name: "varve", Namespace: "monitoring", IsInstall: true}
	all, err := util.ToRenderValues(chart, given, release, cluster)
	if err != nil {
		return nil, err
	}
	files, err := renderer.Render(chart, all)
	if err != nil {
		return nil, err
	}
	objects := Objects{}
	for name, text := range files {
		if path.Ext(name) != ".yaml" {
			continue
		}
		for _, document := range strings.Split(text, "\n---\n") {
			if strings.TrimSpace(document) != "" {
				key, object := decode(t, path.Base(name), document+"\n")
				objects[key] = object
			}
		}
	}
	return objects, nil
}

func decode(t *testing.T, file, document string) (string, any) {
	t.Helper()
	var head struct {
		Kind     string
		Metadata struct{ Name, Namespace string }
	}
	if err := yaml.Unmarshal([]byte(document), &head); err != nil {
		t.Fatalf("%s: %v\n%s", file, err, document)
	}
	object := map[string]any{
		"ClusterRole":             &rbac.ClusterRole{},
		"ClusterRoleBinding":      &rbac.ClusterRoleBinding{},
		"ConfigMap":               &core.ConfigMap{},
		"CronJob":                 &batch.CronJob{},
		"Deployment":              &apps.Deployment{},
		"HTTPRoute":               &gateway.HTTPRoute{},
		"HorizontalPodAutoscaler": &autoscaling.HorizontalPodAutoscaler{},
		"Ingress":                 &networking.Ingress{},
		"Job":                     &batch.Job{},
		"NetworkPolicy":           &networking.NetworkPolicy{},
		"PersistentVolumeClaim":   &core.PersistentVolumeClaim{},
		"PodDisruptionBudget":     &policy.PodDisruptionBudget{},
		"PrometheusRule":          &monitoring.PrometheusRule{},
		"Role":                    &rbac.Role{},
		"RoleBinding":             &rbac.RoleBinding{},
		"Service":                 &core.Service{},
		"ServiceAccount":          &core.ServiceAccount{},
		"ServiceMonitor":          &monitoring.ServiceMonitor{},
		"StatefulSet":             &apps.StatefulSet{},
	}[head.Kind]
	if object == nil {
		t.Fatalf("%s: unknown kind %q", file, head.Kind)
	}
	if err := yaml.UnmarshalStrict([]byte(document), object); err != nil {
		t.Fatalf("%s: %v\n%s", file, err, document)
	}
	if (head.Metadata.Namespace == "") != strings.HasPrefix(head.Kind, "Cluster") {
		t.Errorf("%s: %s has the namespace %q", file, head.Kind, head.Metadata.Namespace)
	}
	name := path.Join(head.Metadata.Namespace, head.Metadata.Name)
	return head.Kind + " " + strings.TrimPrefix(name, "monitoring/"), object
}

const shared = "bucket: {url: 's3://metrics/varve'}\n"

// everything sets the values that are empty by default, except for rules and pod extensions.
const everything = `
replicas: 5
bucket: {url: 's3://metrics/varve', existingSecret: keys}
config: {cluster: {zone: a}, federation: {store_api: {listen: "0.0.0.0:10901"}}, server: {web_config_file: /web}}
limits: {defaults: {max_series: 10000000}}
global: {imageRegistry: mirror.example.org, imagePullSecrets: [registry, {name: mirror}]}
image: {repository: team/varve, tag: v1}
volume: {size: 1Ti, storageClass: fast}
resources: {requests: {cpu: 500m}, limits: {memory: 8Gi}}
serviceAccount: {name: varve, annotations: {eks.amazonaws.com/role-arn: arn}}
podLabels: {azure.workload.identity/use: "true"}
podAnnotations: {a: b}
env: [{name: A, value: b}]
ipv6: true
nodeSelector: {disk: ssd}
tolerations: [{key: metrics, operator: Exists}]
affinity: {podAntiAffinity: {preferredDuringSchedulingIgnoredDuringExecution: []}}
priorityClassName: important
access: {secrets: [logins, nodes], https: true}
service: {type: LoadBalancer, annotations: {a: b}, nodePort: 30909, loadBalancerClass: c, loadBalancerSourceRanges: [10.0.0.0/8]}
ingress: {enabled: true, ingressClassName: nginx, annotations: {a: b}, hosts: [a.example.org, b.example.org], tls: [{secretName: x, hosts: [a.example.org]}]}
route: {main: {enabled: true, hostnames: [c.example.org], parentRefs: [{name: gateway}]}}
workers:
  queriers: {roles: [querier, store-gateway], resources: {requests: {cpu: 1}}, autoscaling: {maxReplicas: 9}}
  writers: {roles: [distributor], replicas: 2}
defaultRules: {create: true}
serviceMonitor: {enabled: true, labels: {release: other}, endpoint: {authorization: {credentials: {name: logins, key: scraper}}}}
`

func without(names []string, name string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(other string) bool { return other == name })
}

func TestRenderedObjectsMatchKubernetesSchemas(t *testing.T) {
	const monitor = "monitoring.coreos.com/v1/ServiceMonitor"
	always := []string{
		"ConfigMap varve", "ConfigMap varve-dashboard", "ConfigMap varve-datasources",
		"NetworkPolicy varve", "PodDisruptionBudget varve", "Service varve",
		"Service varve-nodes", "ServiceAccount varve", "StatefulSet varve",
		"Job varve-check", "ConfigMap varve-check-config",
	}
	monitored := append(slices.Clone(always), "ServiceMonitor varve")
	all := append(slices.Clone(monitored), "PrometheusRule varve", "Ingress varve",
		"HTTPRoute varve", "Deployment varve-queriers", "Service varve-queriers",
		"HorizontalPodAutoscaler varve-queriers", "Deployment varve-writers",
		"Service varve-writers", "PodDisruptionBudget varve-queriers", "PodDisruptionBudget varve-writers")
	for _, test := range []struct {
		values, kind string
		expected     []string
	}{
		{"replicas: 1", "", always},
		{shared, "", always},
		{shared, monitor, monitored},
		{shared + "serviceMonitor: {enabled: false}", monitor, always},
		{shared + "serviceAccount: {create: false}", "", without(always, "ServiceAccount varve")},
		{shared + "podDisruptionBudget: {enabled: false}", "", without(always, "PodDisruptionBudget varve")},
		{everything, "", all},
	} {
		objects, err := render(t, test.values, test.kind)
		if err != nil {
			t.Fatalf("%s: %v", test.values, err)
		}
		names := slices.Sorted(maps.Keys(objects))
		slices.Sort(test.expected)
		if !slices.Equal(names, test.expected) {
			t.Errorf("%s: got %v", test.values, names)
		}
	}
}

func TestValuesReachVarveAndGrafana(t *testing.T) {
	objects, err := render(t, everything)
	if err != nil {
		t.Fatal(err)
	}
	files := objects["ConfigMap varve"].(*core.ConfigMap).Data
	expected := map[string]string{
		"varve.yaml":  "cluster:\n  zone: a\nfederation:\n  store_api:\n    listen: 0.0.0.0:10901\nlimits:\n  file: /etc/varve/limits.yaml\nserver:\n  web_config_file: /web\n",
		"limits.yaml": "defaults:\n  max_series: 10000000\n",
	}
	if !maps.Equal(files, expected) {
		t.Errorf("got %q", files)
	}
	ports := objects["Service varve"].(*core.Service).Spec.Ports
	if len(ports) != 2 || ports[1].Port != 10901 {
		t.Errorf("no StoreAPI port in %v", ports)
	}
	sources := objects["ConfigMap varve-datasources"].(*core.ConfigMap).Data["varve.yaml"]
	url := "url: https://varve-queriers.monitoring.svc:9009/prometheus\n"
	if strings.Count(sources, url) != 2 || strings.Contains(sources, "isDefault") {
		t.Errorf("expected two non-default data sources:\n%s", sources)
	}
}

func selects(selector map[string]string, pod core.PodTemplateSpec) bool {
	return labels.SelectorFromSet(selector).Matches(labels.Set(pod.Labels))
}

// A StatefulSet adopts every pod that matches its selector, and a Service routes traffic to them.
func TestWorkersHaveSeparateSelectors(t *testing.T) {
	objects, err := render(t, everything)
	if err != nil {
		t.Fatal(err)
	}
	set := objects["StatefulSet varve"].(*apps.StatefulSet).Spec
	worker := objects["Deployment varve-queriers"].(*apps.Deployment).Spec
	if selects(set.Selector.MatchLabels, worker.Template) {
		t.Errorf("the StatefulSet selects %v", worker.Template.Labels)
	}
	if !selects(worker.Selector.MatchLabels, worker.Template) {
		t.Errorf("the Deployment does not select %v", worker.Template.Labels)
	}
	container := worker.Template.Spec.Containers[0]
	if !slices.Contains(container.Args, "--roles=querier,store-gateway") {
		t.Errorf("no roles in %v", container.Args)
	}
	if container.Image != "mirror.example.org/team/varve:v1" {
		t.Errorf("image %s", container.Image)
	}
	volumes := map[string]bool{}
	for _, volume := range worker.Template.Spec.Volumes {
		volumes[volume.Name] = true
	}
	for _, mount := range container.VolumeMounts {
		if !volumes[mount.Name] {
			t.Errorf("%s is mounted but not defined", mount.Name)
		}
	}
}

func TestClientServiceSelectsDistributors(t *testing.T) {
	const workers = "workers: {a: {roles: [querier]}, b: {roles: [distributor]}}\n"
	for roles, expected := range map[string]string{
		"roles: []":                      "varve",
		"roles: [ingester, distributor]": "varve",
		"roles: [ingester]":              "varve-b",
	} {
		objects, err := render(t, shared+workers+roles)
		if err != nil {
			t.Fatal(err)
		}
		selector := objects["Service varve"].(*core.Service).Spec.Selector
		if selector["app.kubernetes.io/name"] != expected {
			t.Errorf("%s: selects %v", roles, selector)
		}
	}
}

func TestInvalidValuesProduceHelpfulErrors(t *testing.T) {
	for values, expected := range map[string]string{
		"":                         "set bucket.url to a bucket that all pods share",
		shared + "replicaz: 4":     "'replicaz' not allowed",
		"bucket: {ulr: s3://a}":    "'ulr' not allowed",
		"bucket: {url: /srv/data}": "/bucket/url",
		shared + "replicas: many":  "/replicas",

		shared + "roles: [querier]":                       "/roles",
		shared + "roles: [ingester, querier]":             "no pod accepts writes",
		shared + "roles: [ingester, distributor]":         "no Service serves queries",
		shared + "workers: {nodes: {roles: [querier]}}":   "nodes",
		"{replicas: 1, workers: {a: {roles: [querier]}}}": "set bucket.url",

		shared + "workers: {a: {roles: [querier], autoscaling: {maxReplicas: 2}}}": "requests.cpu",

		shared + "rules: {prometheusRules: [{namespaces: [a], allNamespaces: true}]}": "remove one",
		shared + "commonLabels: {app.kubernetes.io/name: a}":                          "app.kubernetes.io/name",
	} {
		_, err := render(t, values)
		if err == nil || !strings.Contains(err.Error(), expected) {
			t.Errorf("%q: got %v", values, err)
		}
	}
}
