//! The memory and the parsing capacity of one request other than a write
//! (docs/design/isolation.md).

use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, OnceLock};

use http::Extensions;
use varve_model::{Error, RequestMemory, TenantId};
use varve_runtime::block_in_place;
use varve_runtime::cpu::CpuShare;
use varve_service::{RequestPool, parse_request};

/// Memory for rendering a syntax tree or a plan, as a multiple of the memory of the parsed request.
const RENDER_FACTOR: usize = 2;
/// Maximum memory of a request whose handler runs on a serving thread, in bytes.
const MAX_INLINE_MEMORY: usize = 1 << 20;

/// Request extension with the memory account of the request. The account lasts until the response
/// has been sent.
pub(crate) struct RequestScope {
    pool: RequestPool,
    /// The tenant whose share the request uses. Routes without a tenant have one common share.
    tenant: OnceLock<TenantId>,
    memory: OnceLock<RequestMemory>,
}

impl RequestScope {
    pub(crate) fn new(pool: RequestPool) -> Arc<Self> {
        Arc::new(Self { pool, tenant: OnceLock::new(), memory: OnceLock::new() })
    }

    /// Returns the scope of a request.
    pub(crate) fn of(extensions: &Extensions) -> Arc<Self> {
        Arc::clone(extensions.get().expect("the router adds this extension"))
    }

    /// Sets the tenant of a request. Call this before anything is charged.
    pub(crate) fn set_tenant(extensions: &Extensions, tenant: &TenantId) {
        if let Some(scope) = extensions.get::<Arc<Self>>() {
            scope.tenant.get_or_init(|| tenant.clone());
        }
    }

    /// Returns the tenant of the request, which is empty for a route without a tenant.
    pub(crate) fn tenant(&self) -> &str {
        self.tenant.get().map_or("", TenantId::as_str)
    }

    pub(crate) fn cpu_share(&self) -> CpuShare {
        CpuShare::of(self.tenant())
    }

    pub(crate) fn memory(&self) -> &RequestMemory {
        self.memory.get_or_init(|| self.pool.admit(self.tenant()))
    }

    /// Returns the maximum memory of the request in bytes.
    pub(crate) fn limit(&self) -> usize {
        self.pool.request_limit()
    }

    /// Runs the handler of the request.
    ///
    /// Planning a query takes about as long as parsing it. While the request is large, the handler
    /// therefore runs without delaying other tasks. The pool limits the number of such requests.
    pub(crate) async fn run<T>(&self, handler: impl Future<Output = T>) -> T {
        let mut handler = pin!(handler);
        poll_fn(|context| match self.is_large() {
            true => block_in_place(|| handler.as_mut().poll(context)),
            false => handler.as_mut().poll(context),
        })
        .await
    }

    fn is_large(&self) -> bool {
        self.memory.get().is_some_and(|memory| memory.used() > MAX_INLINE_MEMORY)
    }

    /// Runs a parser of the request's input. See [`parse_request`].
    pub(crate) async fn parse<T>(&self, parse: impl Fn(&RequestMemory) -> T) -> Result<T, Error> {
        let parsed = parse_request(self.tenant(), self.memory(), parse).await;
        if self.is_large() {
            // `run` checks the size only before it polls the handler.
            tokio::task::yield_now().await;
        }
        parsed
    }

    /// Runs `render`, whose memory and CPU time are proportional to the parsed request.
    pub(crate) async fn render<T>(&self, render: impl Fn() -> T) -> Result<T, Error> {
        let bytes = RENDER_FACTOR * self.memory().used();
        self.parse(|memory| memory.charge(bytes).map(|()| render())).await?
    }
}
