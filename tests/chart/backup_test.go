package chart

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	monitoring "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	apps "k8s.io/api/apps/v1"
	batch "k8s.io/api/batch/v1"
	core "k8s.io/api/core/v1"
	networking "k8s.io/api/networking/v1"
	policy "k8s.io/api/policy/v1"
	"sigs.k8s.io/yaml"
)

const (
	withBackup    = everything + "backup: {enabled: true, destination: 's3://backup'}\n---\n"
	bucketRestore = "replicas: 0\nrestore: {enabled: true}\n"
	tenantRestore = "restore: {enabled: true, args: [--tenant, a]}\n"
	dryRun        = "restore: {enabled: true, args: [--dry-run]}\n"
)

func cronJob(objects Objects, tool string) batch.CronJobSpec {
	return objects["CronJob varve-"+tool].(*batch.CronJob).Spec
}

func cronJobPod(objects Objects, tool string) core.PodTemplateSpec {
	return cronJob(objects, tool).JobTemplate.Spec.Template
}

func commandLine(pod core.PodTemplateSpec) string {
	return strings.Join(slices.Concat(pod.Spec.Containers[0].Command, pod.Spec.Containers[0].Args), " ")
}

func TestBackupAndRestoreValuesBecomeFlags(t *testing.T) {
	const flags = " --config-file=/etc/varve/varve.yaml --data-dir=/data --bucket-url=s3://metrics/varve "
	objects := installed(t, withBackup+tenantRestore+"backup: {schedule: '@daily', keepLast: 1000000, keepWithin: 30d}")
	expect(t, "schedule", cronJob(objects, "backup").Schedule, "@daily")
	expect(t, "concurrency", cronJob(objects, "backup").ConcurrencyPolicy, batch.ForbidConcurrent)
	expect(t, "backup", commandLine(cronJobPod(objects, "backup")), "varve backup"+flags+"s3://backup --ship --keep-last=1000000 --keep-within=30d")
	expect(t, "verify", commandLine(cronJobPod(objects, "verify")), "varve backup verify"+flags+"s3://backup")
	restore := cronJobPod(objects, "restore")
	expect(t, "restore", commandLine(restore), "varve restore"+flags+"s3://backup --tenant a")
	expect(t, "storage class", *mounted(t, restore.Spec, "/data").Ephemeral.VolumeClaimTemplate.Spec.StorageClassName, "fast")

	objects = installed(t, withBackup+bucketRestore+"backup: {destination: '', objstoreSecret: {name: copy, key: a.yml}}")
	for tool, args := range map[string]string{"backup": " --ship", "restore": ""} {
		pod := cronJobPod(objects, tool)
		expect(t, tool, commandLine(pod), "varve "+tool+flags+"--backup-objstore-config-file=/etc/varve-"+tool+"/a.yml"+args)
		expect(t, tool, mounted(t, pod.Spec, "/etc/varve-"+tool).Secret.SecretName, "copy")
		expect(t, tool, mounted(t, pod.Spec, "/data").EmptyDir != nil, true)
	}

	objects = installed(t, withBackup+"replicas: 0\nrestore: {enabled: true, source: 'gs://other'}")
	expect(t, "own source", commandLine(cronJobPod(objects, "restore")), "varve restore"+flags+"gs://other")
}

func TestVerificationHasTheCredentialsOfTheBackup(t *testing.T) {
	objects := installed(t, withBackup+"backup: {destination: '', objstoreSecret: {name: copy}, serviceAccount: {create: true}}")
	verify := cronJobPod(objects, "verify").Spec
	expect(t, "schedule", cronJob(objects, "verify").Schedule, "30 3 * * 0")
	expect(t, "account", verify.ServiceAccountName, cronJobPod(objects, "backup").Spec.ServiceAccountName)
	expect(t, "objstore file", mounted(t, verify, "/etc/varve-backup").Secret.SecretName, "copy")
	expect(t, "disabled", installed(t, withBackup+"backup: {verifySchedule: ''}")["CronJob varve-verify"] == nil, true)
}

func TestBackupIsSuspendedWhileVarveIsStoppedOrRestored(t *testing.T) {
	for values, expected := range map[string]bool{
		"": false, "restore: null": false, "replicas: 0": true, bucketRestore: true, tenantRestore: true, dryRun: true,
	} {
		objects := installed(t, withBackup+values)
		expect(t, values, *cronJob(objects, "backup").Suspend, expected)
		expect(t, values, *cronJob(objects, "verify").Suspend, expected)
	}
}

func TestHelmNeverStartsARestore(t *testing.T) {
	for _, values := range []string{bucketRestore, tenantRestore} {
		objects := installed(t, withBackup+values)
		expect(t, "suspended", *cronJob(objects, "restore").Suspend, true)
		for key := range objects {
			if strings.HasPrefix(key, "Job ") && key != "Job varve-check" {
				t.Errorf("%q renders %s", values, key)
			}
		}
	}
}

func TestZeroReplicasStopPodsAndKeepServices(t *testing.T) {
	for values, expected := range map[string][]string{
		"replicas: 0":                        nil,
		"workers: {queriers: {replicas: 0}}": {"Deployment varve-writers"},
	} {
		objects := installed(t, everything+"---\n"+values)
		var running []string
		for key := range objects {
			if strings.HasPrefix(key, "Deployment ") || strings.HasPrefix(key, "HorizontalPodAutoscaler ") {
				running = append(running, key)
			}
		}
		expect(t, values, running, expected)
		expect(t, values, *objects["StatefulSet varve"].(*apps.StatefulSet).Spec.Replicas == 0, expected == nil)
		expect(t, values, objects["Service varve-queriers"] != nil, true)
	}
}

func TestOnlyBackupsAndTenantRestoresReachIngestersAndNoJobReceivesTraffic(t *testing.T) {
	for _, test := range []struct {
		values, tool string
		usesRPC      bool
	}{
		{"", "backup", true},
		{"", "verify", false},
		{dryRun, "restore", false},
		{"restore: {enabled: true, args: [--tenant=a]}", "restore", true},
	} {
		objects := installed(t, withBackup+test.values)
		pod := cronJobPod(objects, test.tool)
		for key, object := range objects {
			switch object := object.(type) {
			case *core.Service:
				expect(t, key, selects(object.Spec.Selector, pod), false)
			case *policy.PodDisruptionBudget:
				expect(t, key, selects(object.Spec.Selector.MatchLabels, pod), false)
			case *networking.NetworkPolicy:
				expect(t, key, selects(object.Spec.Ingress[0].From[0].PodSelector.MatchLabels, pod), test.usesRPC)
			}
		}
	}
}

func TestCronJobNamesAreShortAndDistinct(t *testing.T) {
	names := map[string]bool{}
	for _, suffix := range []string{"a", "b"} {
		for _, object := range installed(t, withBackup+dryRun+"fullnameOverride: "+strings.Repeat("a", 50)+suffix) {
			if job, isCronJob := object.(*batch.CronJob); isCronJob && len(job.Name) <= 52 {
				names[job.Name] = true
			}
		}
	}
	expect(t, "valid names", len(names), 6)
}

func TestInvalidBackupsAndRestoresAreRejected(t *testing.T) {
	for values, expected := range map[string]string{
		"backup: {destination: ''}":                       "the backup has no destination",
		"backup: {objstoreSecret: {name: a}}":             "only one of backup.destination",
		"backup: {destination: backup}":                   "/backup/destination",
		"backup: {maxAge: 1 day}":                         "/backup/maxAge",
		"backup: {serviceAccount: {annotations: {a: b}}}": "unless backup.serviceAccount.create",
		"restore: {enabled: true}":                        "requires replicas: 0",

		"{replicas: 1, workers: null, bucket: {url: ''}}":      "backup.enabled requires bucket.url",
		tenantRestore + "replicas: 0":                          "requires running pods",
		dryRun + "backup: null":                                "the restore has no source",
		bucketRestore + "import: {enabled: true, args: ['a']}": "set import.enabled to false",
	} {
		if _, err := render(t, withBackup+values); err == nil || !strings.Contains(err.Error(), expected) {
			t.Errorf("%q: got %v", values, err)
		}
	}
}

// backupAlerts returns VarveBackupTooOld, if the chart renders it.
func backupAlerts(t *testing.T, values string) []monitoring.Rule {
	t.Helper()
	rules := installed(t, values)["PrometheusRule varve"].(*monitoring.PrometheusRule).Spec.Groups[0].Rules
	return slices.DeleteFunc(rules, func(rule monitoring.Rule) bool { return rule.Alert != "VarveBackupTooOld" })
}

func TestBackupAlertExistsOnlyWithTheBackup(t *testing.T) {
	expect(t, "without a backup", len(backupAlerts(t, everything)), 0)
	expect(t, "with a backup", len(backupAlerts(t, withBackup)), 1)
	expect(t, "disabled", len(backupAlerts(t, withBackup+"defaultRules: {disabled: {VarveBackupTooOld: true}}")), 0)
}

// promtool returns the path of the program that `make test-deps` installs, or skips the test.
func promtool(t *testing.T) string {
	t.Helper()
	for _, name := range []string{"$VARVE_TOOLS/debian/usr/bin/promtool", "$HOME/.cache/varve-tools/debian/usr/bin/promtool", "promtool"} {
		if path, err := exec.LookPath(os.ExpandEnv(name)); err == nil {
			return path
		}
	}
	if os.Getenv("VARVE_REQUIRE_DEPENDENCIES") != "" {
		t.Fatal("promtool is not installed; run `make test-deps`")
	}
	t.Skip("promtool is not installed")
	return ""
}

func TestBackupAlertFiresWithoutARecentSuccess(t *testing.T) {
	type fields = map[string]any
	const labels = `{namespace="monitoring", cronjob="varve-backup"}`
	created := fields{"series": "kube_cronjob_created" + labels, "values": "0x3000"}
	succeeded := fields{"series": "kube_cronjob_status_last_successful_time" + labels, "values": "_x600 36000x2400"}
	unrelated := fields{"series": `kube_cronjob_created{namespace="other", cronjob="varve-backup"}`, "values": "0x3000"}
	unverified := fields{"series": `kube_cronjob_created{namespace="monitoring", cronjob="varve-verify"}`, "values": "0x3000"}
	// expectation returns a promtool test with the times at which the alert is silent and firing.
	expectation := func(series []fields, silent, firing string) fields {
		const query = `count(ALERTS{alertname="VarveBackupTooOld", alertstate="firing"})`
		checks := []fields{{"expr": query, "eval_time": silent}}
		if firing != "" {
			checks = append(checks, fields{"expr": query, "eval_time": firing, "exp_samples": []fields{{"value": 1}}})
		}
		return fields{"interval": "1m", "input_series": series, "promql_expr_test": checks}
	}

	dir := t.TempDir()
	write := func(name string, content fields) string {
		text, err := yaml.Marshal(content)
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, name), text, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
		return filepath.Join(dir, name)
	}
	check := func(ruleFile string, tests ...fields) {
		file := write("tests.yaml", fields{"rule_files": []string{ruleFile}, "evaluation_interval": "5m", "tests": tests})
		if output, err := exec.Command(promtool(t), "test", "rules", file).CombinedOutput(); err != nil {
			t.Errorf("%s: %v\n%s", ruleFile, err, output)
		}
	}

	rules := backupAlerts(t, withBackup+"backup: {maxAge: 1d, verifyMaxAge: 30h}")
	check(write("rules.yaml", fields{"groups": []fields{{"name": "varve", "rules": rules}}}),
		expectation([]fields{created}, "24h", "24h30m"),
		expectation([]fields{created, succeeded, unrelated}, "34h", "34h30m"),
		expectation([]fields{created, succeeded, unverified}, "30h", "30h30m"),
		expectation([]fields{unrelated}, "10m", "20m"))

	// Installations without Kubernetes load this file too, so missing metrics must raise no alert.
	plain, err := filepath.Abs("../../charts/varve/alerts.yaml")
	if err != nil {
		t.Fatal(err)
	}
	check(plain, expectation(nil, "14h", ""), expectation([]fields{created, succeeded}, "23h", "23h30m"))
}
