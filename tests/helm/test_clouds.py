"""Tests the EKS and AKS examples, in which a pod ships blocks without static credentials.

In a real cloud, a webhook injects environment variables and a token file into the pod. These tests
set them through chart values.
"""

from case import URL, ChartTestCase, apply_secret, get, request
from cluster import cloud
from cluster.identities import ACCOUNT_TOKEN, HTTPS_URL, HTTP_URL

TOKEN_FILE = "/etc/varve-secrets/identity.example.org/token"


class Clouds(ChartTestCase):
    def test_ships_with_irsa(self):
        self.verify_on_eks(
            AWS_ROLE_ARN="arn:aws:iam::111122223333:role/varve",
            AWS_WEB_IDENTITY_TOKEN_FILE=TOKEN_FILE,
            AWS_ENDPOINT_URL_STS=HTTPS_URL,
        )
        self.assertIn("eks.amazonaws.com/role-arn", get("sa", "varve")["metadata"]["annotations"])

    def test_ships_with_eks_pod_identity(self):
        self.verify_on_eks(
            AWS_CONTAINER_CREDENTIALS_FULL_URI=f"{HTTP_URL}/v1/credentials",
            AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=TOKEN_FILE,
        )

    def test_ships_with_azure_workload_identity(self):
        self.verify_on_aks(
            AZURE_CLIENT_ID="client",
            AZURE_TENANT_ID="tenant",
            AZURE_FEDERATED_TOKEN_FILE=TOKEN_FILE,
            AZURE_AUTHORITY_HOST=f"{HTTPS_URL}/",
        )
        self.assertEqual(
            get("pod", "varve-0")["metadata"]["labels"]["azure.workload.identity/use"], "true"
        )

    def test_ships_with_azure_managed_identity(self):
        self.verify_on_aks(AZURE_MSI_ENDPOINT=f"{HTTP_URL}/metadata/identity/oauth2/token")

    def verify_on_eks(self, **variables):
        self.verify_shipping(
            cloud.S3, ["varve.yaml", "varve-eks.yaml"], AWS_ENDPOINT_URL=cloud.S3, **variables
        )

    def verify_on_aks(self, **variables):
        self.verify_shipping(
            cloud.AZURE, ["varve-aks.yaml"], AZURE_STORAGE_ENDPOINT=cloud.AZURE, **variables
        )

    def verify_shipping(self, store, examples, **variables):
        apply_secret("identity.example.org", token=ACCOUNT_TOKEN)
        env = [{"name": name, "value": value} for name, value in variables.items()]
        self.install(*examples, replicas=1, env=env, access={"secrets": ["identity.example.org"]})
        self.assertNotIn("envFrom", get("pod", "varve-0")["spec"]["containers"][0])
        writer = self.start_writer()
        request("POST", f"{URL}/api/v1/admin/ship").raise_for_status()
        self.assertTrue(cloud.has_blocks(store))
        self.verify(writer)
