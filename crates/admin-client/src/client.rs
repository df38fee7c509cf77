//! HTTP requests to the routes under `/api/v1/admin`.

use std::path::PathBuf;
use std::time::Duration;

use reqwest::header::CONTENT_TYPE;
use reqwest::{Client, Method, RequestBuilder, Response};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use varve_model::{TenantId, with_causes};
use varve_runtime::{Files, hide_password};
use varve_tls::{ClientTls, redirect_policy};
use varve_wire::v1::{ClusterResources, ClusterStatus, QueryActivity};

use crate::ClientError;

/// Timeout for the response to a request, and for each further part of the response. Changing the
/// cluster table can take several bucket requests.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

/// Address and credentials of an [`AdminClient`].
#[derive(Clone)]
pub struct ClientOptions {
    /// HTTP address of any node of the cluster. The default scheme is `https` if a certificate file
    /// is set, and `http` otherwise.
    pub url: String,
    /// Bearer token of a user with the admin permission.
    pub token: Option<String>,
    /// PEM file with CA certificates to trust in addition to the system's.
    pub ca_file: Option<PathBuf>,
    /// PEM file with the client certificate and its private key.
    pub identity_file: Option<PathBuf>,
}

/// A client for the cluster administration API of one node.
///
/// Requests fail if the node is unreachable or responds with an error status. The error
/// carries the node's message if the response has one.
pub struct AdminClient {
    url: String,
    token: Option<String>,
    http: Client,
}

impl AdminClient {
    /// Creates a client without connecting.
    ///
    /// # Errors
    /// Fails if a certificate file cannot be read or parsed.
    pub fn new(options: ClientOptions) -> Result<Self, ClientError> {
        let identity = options.identity_file.as_deref().map(|path| (path, path));
        let tls = ClientTls::read(&mut Files::default(), options.ca_file.as_deref(), identity)?;
        let redirects = redirect_policy(options.token.is_some() || options.url.contains('@'));
        let builder = tls.http_client().read_timeout(REQUEST_TIMEOUT).redirect(redirects);
        let uses_tls = options.ca_file.is_some() || identity.is_some();
        let url = match options.url {
            url if url.contains(":/") => url,
            address if uses_tls => format!("https://{address}"),
            address => format!("http://{address}"),
        };
        Ok(Self { url, token: options.token, http: builder.build()? })
    }

    /// Returns the nodes of the cluster and its current problems.
    pub async fn status(&self) -> Result<ClusterStatus, ClientError> {
        self.data(self.http.get(self.endpoint(""))).await
    }

    /// Returns the disk usage, memory usage and compaction progress of all nodes.
    pub async fn resources(&self) -> Result<ClusterResources, ClientError> {
        self.data(self.http.get(self.endpoint("/nodes"))).await
    }

    /// Returns the queries of `tenant`, or of all tenants, and their load in the last `minutes`.
    pub async fn queries(
        &self,
        tenant: Option<&TenantId>,
        minutes: u32,
    ) -> Result<QueryActivity, ClientError> {
        let url = self.tenant_url(tenant, "/api/v1/admin/queries");
        self.data(self.http.get(url).query(&[("minutes", minutes)])).await
    }

    /// Cancels a running query on any node.
    pub async fn cancel_query(&self, id: &str) -> Result<(), ClientError> {
        let url = self.url("/api/v1/admin/queries/cancel");
        self.send(self.http.post(url).query(&[("id", id)])).await.map(drop)
    }

    /// Starts draining `node`, or cancels its drain. Does not wait for the drain to finish.
    pub async fn drain(&self, node: u64, cancel: bool) -> Result<(), ClientError> {
        self.post("/drain", &[("node", node.to_string()), ("cancel", cancel.to_string())]).await
    }

    /// Permanently removes `node` from the cluster without draining it.
    pub async fn forget(&self, node: u64) -> Result<(), ClientError> {
        self.post("/forget", &[("node", node.to_string())]).await
    }

    /// Accepts the possible data losses of `nodes`, and the loss of the quarantined blocks of `tenant`.
    pub async fn acknowledge_loss(
        &self,
        nodes: &[u64],
        tenant: Option<&TenantId>,
    ) -> Result<(), ClientError> {
        let nodes = nodes.iter().map(|node| ("node", node.to_string()));
        let query: Vec<_> = nodes.chain(tenant.map(|id| ("tenant", id.to_string()))).collect();
        self.post("/acknowledge_loss", &query).await
    }

    /// Sets the number of replicas per partition. Does not wait for the partitions to move.
    pub async fn set_replication(&self, factor: u32) -> Result<(), ClientError> {
        self.post("/replication", &[("factor", factor.to_string())]).await
    }

    /// Returns the usage and limits of `tenant`, or of all tenants, as the API encodes them.
    pub async fn tenant_report(&self, tenant: Option<&TenantId>) -> Result<Value, ClientError> {
        let path = tenant.map(|tenant| format!("/{tenant}")).unwrap_or_default();
        self.tenants(Method::GET, &path, &[]).await
    }

    /// Requests `path` under `/api/v1/admin/tenants`, and returns the `data` of the response.
    pub(crate) async fn tenants<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        query: &[(&str, String)],
    ) -> Result<T, ClientError> {
        self.data(self.http.request(method, self.tenants_endpoint(path)).query(query)).await
    }

    pub(crate) async fn restore_tenant(&self, tenant: &TenantId) -> Result<(), ClientError> {
        let url = self.tenants_endpoint(&format!("/{tenant}/restore"));
        self.send(self.http.post(url)).await.map(drop)
    }

    /// Returns the `data` of the tenant's `/api/v1/status/unused_metrics` route.
    pub(crate) async fn unused_metrics<T: DeserializeOwned>(
        &self,
        tenant: &TenantId,
        query: &[(&str, String)],
    ) -> Result<T, ClientError> {
        let url = self.tenant_url(Some(tenant), "/api/v1/status/unused_metrics");
        self.data(self.http.get(url).query(query)).await
    }

    /// Starts a rule backfill, and returns the response whose lines report its progress.
    pub(crate) async fn backfill(
        &self,
        tenant: Option<&TenantId>,
        query: &[(&str, String)],
        rules: Option<String>,
    ) -> Result<Response, ClientError> {
        let url = self.tenant_url(tenant, "/api/v1/admin/rules/backfill?progress=true");
        let request = self.http.post(url).query(query).header(CONTENT_TYPE, "application/yaml");
        self.send(request.body(rules.unwrap_or_default())).await
    }

    fn tenant_url(&self, tenant: Option<&TenantId>, path: &str) -> String {
        let prefix = tenant.map(|tenant| format!("/tenant/{tenant}")).unwrap_or_default();
        self.url(&format!("{prefix}{path}"))
    }

    fn tenants_endpoint(&self, path: &str) -> String {
        self.url(&format!("/api/v1/admin/tenants{path}"))
    }

    async fn post(&self, path: &str, query: &[(&str, String)]) -> Result<(), ClientError> {
        self.send(self.http.post(self.endpoint(path)).query(query)).await.map(drop)
    }

    fn endpoint(&self, path: &str) -> String {
        self.url(&format!("/api/v1/admin/cluster{path}"))
    }

    fn url(&self, path: &str) -> String {
        format!("{}{path}", self.url.trim_end_matches('/'))
    }

    /// Sends a request, and returns the `data` of the response.
    async fn data<T: DeserializeOwned>(&self, request: RequestBuilder) -> Result<T, ClientError> {
        #[derive(Deserialize)]
        struct Body<T> {
            data: T,
        }
        Ok(self.send(request).await?.json::<Body<T>>().await?.data)
    }

    async fn send(&self, mut request: RequestBuilder) -> Result<Response, ClientError> {
        #[derive(Deserialize)]
        struct ErrorBody {
            error: String,
        }
        if let Some(token) = &self.token {
            request = request.bearer_auth(token);
        }
        let url = hide_password(&self.url);
        let response = request.send().await.map_err(|error| match error.is_builder() {
            true => format!(
                "invalid URL {url:?}: expected HOST:PORT or a URL such as http://127.0.0.1:9009"
            ),
            false => format!("failed to reach {url}: {}", with_causes(&error.without_url())),
        })?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let message = response.json::<ErrorBody>().await.map(|body| body.error);
        Err(message.unwrap_or_else(|_| format!("{url} returned {status}")).into())
    }
}
