"""The examples for EKS and AKS: a pod without any key ships to its bucket.

A cloud's webhook would give the pod some variables and a token's file. Here values do.
"""

from case import URL, Case, ask, get, secret
from cluster import cloud
from cluster.identities import ENCRYPTED, PLAIN, PROOF

TOKEN_FILE = "/etc/varve-secrets/identity.example.org/token"


class Clouds(Case):
    def test_irsa(self):
        self.on_eks(
            AWS_ROLE_ARN="arn:aws:iam::111122223333:role/varve",
            AWS_WEB_IDENTITY_TOKEN_FILE=TOKEN_FILE,
            AWS_ENDPOINT_URL_STS=ENCRYPTED,
        )
        self.assertIn("eks.amazonaws.com/role-arn", get("sa", "varve")["metadata"]["annotations"])

    def test_eks_pod_identity(self):
        self.on_eks(
            AWS_CONTAINER_CREDENTIALS_FULL_URI=f"{PLAIN}/v1/credentials",
            AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=TOKEN_FILE,
        )

    def test_azure_workload_identity(self):
        self.on_aks(
            AZURE_CLIENT_ID="client",
            AZURE_TENANT_ID="tenant",
            AZURE_FEDERATED_TOKEN_FILE=TOKEN_FILE,
            AZURE_AUTHORITY_HOST=f"{ENCRYPTED}/",
        )
        self.assertEqual(
            get("pod", "varve-0")["metadata"]["labels"]["azure.workload.identity/use"], "true"
        )

    def test_azure_managed_identity(self):
        self.on_aks(AZURE_MSI_ENDPOINT=f"{PLAIN}/metadata/identity/oauth2/token")

    def on_eks(self, **variables):
        self.ships(
            cloud.S3, ["varve.yaml", "varve-eks.yaml"], AWS_ENDPOINT_URL=cloud.S3, **variables
        )

    def on_aks(self, **variables):
        self.ships(cloud.AZURE, ["varve-aks.yaml"], AZURE_STORAGE_ENDPOINT=cloud.AZURE, **variables)

    def ships(self, store, examples, **variables):
        secret("identity.example.org", token=PROOF)
        env = [{"name": name, "value": value} for name, value in variables.items()]
        self.install(*examples, replicas=1, env=env, access={"secrets": ["identity.example.org"]})
        self.assertNotIn("envFrom", get("pod", "varve-0")["spec"]["containers"][0])
        writer = self.write()
        ask("POST", f"{URL}/api/v1/admin/ship").raise_for_status()
        self.assertTrue(cloud.has_blocks(store))
        self.check(writer)
