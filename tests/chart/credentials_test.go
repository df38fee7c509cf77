package chart

import (
	"slices"
	"strings"
	"testing"

	core "k8s.io/api/core/v1"
)

const allJobs = `
import: {enabled: true, args: ['s3://thanos']}
backup: {enabled: true, destination: 's3://backup'}
restore: {enabled: true, args: [--dry-run]}
---
`

// secrets returns the sorted names of all Secrets that a pod refers to, separated by spaces.
func secrets(pod core.PodTemplateSpec) string {
	var names []string
	for _, volume := range pod.Spec.Volumes {
		if volume.Secret != nil {
			names = append(names, volume.Secret.SecretName)
		}
	}
	for _, container := range slices.Concat(pod.Spec.Containers, pod.Spec.InitContainers) {
		for _, source := range container.EnvFrom {
			if source.SecretRef != nil {
				names = append(names, source.SecretRef.Name)
			}
		}
		for _, variable := range container.Env {
			if source := variable.ValueFrom; source != nil && source.SecretKeyRef != nil {
				names = append(names, source.SecretKeyRef.Name)
			}
		}
	}
	slices.Sort(names)
	return strings.Join(slices.Compact(names), " ")
}

func TestJobsGetNoLoginsAndOnlyCallersOfIngestersGetTheClusterCertificate(t *testing.T) {
	values := examples(t, "varve.yaml")["varve.yaml"] + "---\n" + examples(t, "varve-logins.yaml")["varve-logins.yaml"] + ruleSources + allJobs
	objects := installed(t, values)
	for _, test := range []struct {
		pod      core.PodTemplateSpec
		expected string
	}{
		{cronJobPod(objects, "backup"), "varve-bucket varve-tls"},
		{cronJobPod(objects, "verify"), "varve-bucket"},
		{cronJobPod(objects, "restore"), "varve-bucket"},
		{cronJobPod(installed(t, values+tenantRestore), "restore"), "varve-bucket varve-tls"},
		{importJob(t, objects).Spec.Template, "varve-bucket varve-tls"},
	} {
		expect(t, commandLine(test.pod), secrets(test.pod), test.expected)
		expect(t, "API token", *test.pod.Spec.AutomountServiceAccountToken, false)
	}
}

func TestJobsGetTheSecretsThatTheirSettingsMayNeed(t *testing.T) {
	variable := func(name, secret string) string {
		return "{name: " + name + ", valueFrom: {secretKeyRef: {name: " + secret + ", key: a}}}"
	}
	const (
		web      = "config: {server: {web_config_file: /etc/varve-secrets/web/web.yml}}\n"
		password = "config: {ruler: {alerting: {alertmanagers: [{basic_auth: {password: '${PASSWORD}'}}]}}}\n"
		objstore = "bucket: {url: ''}\nconfig: {bucket: {objstore_config_file: /etc/varve-secrets/store/a.yml}}\n"
		keys     = "bucket: {existingSecret: keys}\nenvFrom: [{secretRef: {name: other}}, {configMapRef: {name: a}}]\n"
		volume   = "extraVolumes: [{name: a, secret: {secretName: file}}]\n"
	)
	for _, test := range [][2]string{
		// Files.
		{web + "access: {secrets: [web, https]}", ""},
		{web + "access: {secrets: [web, ca]}\njobSecrets: {ca: true}", "ca"},
		{web + "access: {secrets: [key, key-2]}\nenv: [{name: GOOGLE_APPLICATION_CREDENTIALS, value: /etc/varve-secrets/key-2/a}]", "key-2"},
		{web + volume + "extraVolumeMounts: [{name: a, mountPath: /etc/a}]", ""},
		{web + volume + "extraVolumeMounts: [{name: a, mountPath: /etc/ssl/certs}]", "file"},
		{objstore + "access: {secrets: [store, ca]}", "ca store"},
		{"access: {secrets: [a]}\nlimits: {tenants: {a: {alertmanagers: [{basic_auth: {password_file: /etc/varve-secrets/a/a}}]}}}", ""},
		// Variables.
		{"env: [" + variable("AWS_SECRET_ACCESS_KEY", "aws") + ", " + variable("OTEL_EXPORTER_OTLP_HEADERS", "traces") + "]", "aws"},
		{password + "env: [" + variable("PASSWORD", "login") + "]", ""},
		{password + "env: [" + variable("PART", "login") + ", {name: PASSWORD, value: a$(PART)}]", ""},
		{password + "env: [" + variable("PASSWORD", "login") + "]\n---\nconfig: {bucket: {client: {options: {a: '${PASSWORD}'}}}}", "login"},
		{objstore + "env: [" + variable("KEY", "key") + "]", "key"},
		// Sources of variables.
		{"envFrom: [{secretRef: {name: aws}}, {secretRef: {name: login}}]\njobSecrets: {login: false}", "aws"},
		{keys + password, "keys"},
		{keys + "limits: {defaults: {retention: '${RETENTION}'}}", "keys other"},
		// Sidecars.
		{web + volume + "extraContainers: [{name: a, image: a, volumeMounts: [{name: a, mountPath: /a}]}]", "file"},
	} {
		objects := installed(t, shared+allJobs+test[0])
		for _, pod := range []core.PodTemplateSpec{importJob(t, objects).Spec.Template, cronJobPod(objects, "backup"), cronJobPod(objects, "restore")} {
			expect(t, test[0], secrets(pod), test[1])
		}
	}

	objects := installed(t, shared+allJobs+keys+"import: {args: [], objstoreSecret: {name: thanos}}")
	expect(t, "variables of a source's objstore file", secrets(importJob(t, objects).Spec.Template), "keys other thanos")
}

// An unset variable is an error, so the files must not refer to the variables that the Jobs lack.
func TestJobsReadNoSettingsWithOtherCredentials(t *testing.T) {
	objects := installed(t, shared+allJobs+`
config:
  catalog: {deletion_delay: 3h}
  ruler: {alerting: {alertmanagers: [{basic_auth: {password: a}}]}}
  federation: {clusters: [{headers: {Authorization: '${TOKEN}'}}]}
limits:
  defaults: {max_series: 10000000, alertmanagers: [{basic_auth: {password: a}}]}
  tenants: {a: {retention: 1d, alertmanagers: [{basic_auth: {password: '${PASSWORD}'}}]}}
`)
	source := mounted(t, cronJobPod(objects, "backup").Spec, "/etc/varve").ConfigMap
	files := map[string]string{}
	for _, item := range source.Items {
		files[item.Path] = objects["ConfigMap "+source.Name].(*core.ConfigMap).Data[item.Key]
	}
	expect(t, "files", files, map[string]string{
		"varve.yaml":  "catalog:\n  deletion_delay: 3h\nlimits:\n  file: /etc/varve/limits.yaml\n",
		"limits.yaml": "defaults:\n  max_series: 10000000\ntenants:\n  a:\n    retention: 1d\n",
	})
	expect(t, "server's limits", strings.Count(objects["ConfigMap varve"].(*core.ConfigMap).Data["limits.yaml"], "alertmanagers"), 2)
}

func TestBackupCredentialsReachNoOtherPod(t *testing.T) {
	const common = everything + "extraContainers: [{name: proxy, image: proxy, envFrom: [{secretRef: {name: proxy}}]}]\n" + allJobs
	before, after := installed(t, common+"{backup: null, restore: null}"), installed(t, common+`
backup:
  destination: ""
  objstoreSecret: {name: copy}
  bucketSecret: read-only
  envFrom: [{secretRef: {name: variables}}]
  extraVolumes: [{name: ca, secret: {secretName: ca}}]
  extraVolumeMounts: [{name: ca, mountPath: /etc/ca}]
  extraContainers: []
  serviceAccount: {create: true, annotations: {eks.amazonaws.com/role-arn: backup}}
restore: {serviceAccount: {name: existing}}
`)
	expect(t, "servers", pods(after), pods(before))
	expect(t, "import", importJob(t, after), importJob(t, before))
	for _, key := range []string{"Job varve-check", "ServiceAccount varve"} {
		expect(t, key, after[key], before[key])
	}
	backup := cronJobPod(after, "backup")
	expect(t, "Secrets", secrets(backup), "ca copy read-only variables")
	account := after["ServiceAccount "+backup.Spec.ServiceAccountName].(*core.ServiceAccount)
	expect(t, "role", account.Annotations["eks.amazonaws.com/role-arn"], "backup")
	expect(t, "account of the restore", cronJobPod(after, "restore").Spec.ServiceAccountName, "existing")
}
