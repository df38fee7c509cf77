"""Tests the backup CronJob and the restore procedure in docs/operations/kubernetes.md."""

import json
import re

from case import ChartTestCase, apply_secret, get, kubectl, pod_uids
from cluster import cloud
from cluster.host import LOGS, wait_until

RUNNING = ("varve.yaml", "varve-backup.yaml")
STOPPED = (*RUNNING, "varve-restore.yaml")
# A restore must also stop the pods that an autoscaler manages.
WORKERS = {
    "queriers": {
        "roles": ["querier"],
        "replicas": 2,
        "resources": {"requests": {"cpu": "100m"}},
        "autoscaling": {"maxReplicas": 3},
    }
}


class Backup(ChartTestCase):
    def test_lost_bucket_and_volumes_are_restored(self):
        cloud.create_bucket("backup")
        keys = {"access_key": "backup", "secret_key": "secret"}
        config = {"bucket": "backup", "endpoint": cloud.S3.removeprefix("https://"), **keys}
        objstore = json.dumps({"type": "S3", "config": config})
        apply_secret("varve-backup", **{"objstore.yml": objstore})
        self.install_backup(*RUNNING)
        wait_until("the autoscaler has added a pod", lambda: len(pod_uids()) == 5)
        writer = self.start_writer()
        writer.stop()

        log = self.run_job("varve-backup-now", "varve-backup")
        [snapshot] = re.findall(r"created snapshot (\w{26})", log)
        self.assertIn("all blocks are intact", self.run_job("varve-verify-now", "varve-verify"))
        wait_until(
            "the CronJob has the time that VarveBackupTooOld reads",
            lambda: get("cronjob", "varve-backup")["status"].get("lastSuccessfulTime"),
        )

        self.install_backup(*STOPPED)
        wait_until("all pods are stopped", lambda: not pod_uids())
        self.assertTrue(get("cronjob", "varve-backup")["spec"]["suspend"])
        cloud.empty_bucket("metrics")
        kubectl("delete", "pvc", *(f"data-varve-{number}" for number in range(3)))

        self.assertIn(snapshot, self.run_job("varve-restore-check", "varve-restore"))
        self.assertFalse(cloud.has_blocks(cloud.S3), "a dry run must restore nothing")
        self.install_backup(*STOPPED, restore={"args": [f"--snapshot={snapshot}"]})
        log = self.run_job("varve-restore-run", "varve-restore")
        self.assertIn(f"restored snapshot {snapshot}", log)

        self.install_backup(*RUNNING)
        self.assertFalse(get("cronjob", "varve-backup")["spec"]["suspend"])
        wait_until(
            "the restore is removed",
            lambda: not get("cronjobs,jobs", "-l", "app.kubernetes.io/name=varve.restore")["items"],
        )
        wait_until(
            "the status reports the lost period",
            lambda: "acknowledge-loss 0" in self.run_cli("varve-0", "cluster", "status"),
        )
        wait_until("queries report the lost period", writer.warnings)
        writer.verify_stored(allow_warnings=True)
        self.run_cli("varve-0", "cluster", "acknowledge-loss", 0)
        wait_until("queries have no warnings", lambda: not writer.warnings())

    def install_backup(self, *examples, **values):
        # February 31 does not exist, so only the test starts backups.
        backup = dict.fromkeys(["schedule", "verifySchedule"], "0 0 31 2 *")
        self.install(*examples, workers=WORKERS, backup=backup, **values)

    def run_job(self, name, cron_job):
        """Runs a Job from the template of a CronJob, and returns its log."""

        def has_ended():
            return self.kubelet.failures or get("job", name)["status"].get("succeeded")

        kubectl("create", "job", name, f"--from=cronjob/{cron_job}")
        wait_until(f"the Job {name} ends", has_ended)
        log = "".join(path.read_text() for path in LOGS.glob(f"{name}-*.varve.log"))
        self.assertEqual(self.kubelet.failures, [], log)
        return log
