//! The queries and writes of rule evaluation.

use std::slice;
use std::sync::Arc;

use futures::stream::{self, BoxStream, StreamExt};
use varve_model::{Error, Labels, Series, TenantId};
use varve_promql::parse::Options;
use varve_promql::source::Reservation;
use varve_promql::value::{InstantSample, QueryValue, Value};
use varve_service::{
    Caller, OutputSample, Producer, Querier, QueryResponse, RangeQuery, RefusalSummary, Writer,
    internal_query, write_samples,
};

use crate::rules::{ForEachValue, Strategy};
use crate::source_access::SourceAccess;

/// The in-process querier and distributor.
#[derive(Clone)]
pub(crate) struct Storage {
    pub(crate) querier: Arc<dyn Querier>,
    pub(crate) writer: Arc<dyn Writer>,
    pub(crate) access: SourceAccess,
}

/// A querier that reads the source tenants of a group.
pub(crate) struct SourceReader {
    pub(crate) querier: Arc<dyn Querier>,
    /// The `tenant` argument for the methods of `querier`.
    pub(crate) tenant: TenantId,
}

/// The result of a rule's query, at one time or as series.
#[derive(Default)]
pub(crate) struct RuleResult<T = Vec<InstantSample>> {
    pub(crate) samples: T,
    /// The query memory that `samples` use. Keep it until they are dropped.
    pub(crate) memory: Option<Arc<Reservation>>,
}

/// The tenants and options with which a group's expressions are evaluated.
#[derive(Clone, Copy)]
pub(crate) struct Scope<'a> {
    /// The tenant that owns the group.
    pub(crate) tenant: &'a TenantId,
    /// The tenants that are read.
    pub(crate) sources: &'a [TenantId],
    pub(crate) strategy: Strategy,
    /// A label that is added to all results.
    pub(crate) each: Option<&'a ForEachValue>,
}

impl Scope<'_> {
    fn is_own_tenant(self) -> bool {
        self.sources == slice::from_ref(self.tenant)
    }

    /// Returns whether the group accepts a result that lacks samples.
    pub(crate) fn allows_partial(self) -> bool {
        self.strategy == Strategy::Warn
    }

    /// Adds the `for_each` label, if there is one, to the labels of a result.
    fn add_label(self, labels: &mut Labels) {
        if let Some(ForEachValue { label, value }) = self.each {
            *labels = labels.builder().set(label, value).build();
        }
    }

    /// Converts a query response to samples.
    fn result(self, response: QueryResponse<QueryValue>) -> Result<RuleResult, Error> {
        let mut samples = match response.value {
            QueryValue::Vector(samples) => samples,
            QueryValue::Scalar { time_ms, value } => {
                let value = Value::Float(value);
                vec![InstantSample { labels: Labels::empty(), time_ms, value }]
            }
            QueryValue::String { .. } | QueryValue::Matrix(_) => {
                return Err(Error::execution("rule result is not a vector or scalar"));
            }
        };
        samples.iter_mut().for_each(|sample| self.add_label(&mut sample.labels));
        Ok(RuleResult { samples, memory: response.reservation })
    }
}

impl Storage {
    /// Returns the PromQL parser options.
    pub(crate) fn parse_options(&self) -> Options {
        self.querier.parse_options()
    }

    /// Returns a querier that reads `sources` on behalf of the rules of `owner`. As in other queries,
    /// series get the tenant label only if there are several sources.
    ///
    /// # Errors
    /// Fails if `owner` may not read one of the sources. The error is not retryable.
    pub(crate) fn reader(
        &self,
        owner: &TenantId,
        sources: &[TenantId],
        caller: Caller,
    ) -> Result<SourceReader, Error> {
        self.access.check(owner, sources).map_err(Error::execution)?;
        let querier = self.querier.for_caller(Caller { owner: Some(owner.clone()), ..caller });
        let mut querier = querier.unwrap_or_else(|| Arc::clone(&self.querier));
        if sources.len() > 1 {
            let unsupported = || Error::execution("the querier cannot read several tenants");
            querier = querier.for_tenants(sources.to_vec()).ok_or_else(unsupported)?;
        }
        Ok(SourceReader { querier, tenant: sources[0].clone() })
    }

    /// Evaluates an expression at `at_ms`.
    ///
    /// # Errors
    /// Fails if a source tenant may not be read, the query fails, the result is neither a vector nor a
    /// scalar, or the result is incomplete and the strategy is `abort`.
    pub(crate) async fn query(
        &self,
        scope: Scope<'_>,
        text: &str,
        at_ms: i64,
    ) -> Result<RuleResult, Error> {
        let SourceReader { querier, tenant } = match scope.is_own_tenant() {
            true => {
                SourceReader { querier: Arc::clone(&self.querier), tenant: scope.tenant.clone() }
            }
            false => {
                let caller = Caller { is_rule: true, ..Caller::default() };
                self.reader(scope.tenant, scope.sources, caller)?
            }
        };
        let query = internal_query(&*querier, &tenant, text, at_ms, scope.allows_partial())?;
        scope.result(querier.instant(tenant, query).await?)
    }

    /// Evaluates an expression every `step` milliseconds from `start` to `end`, inclusive. The result
    /// is not added to the results cache.
    ///
    /// # Errors
    /// Fails like [`Self::query`].
    pub(crate) async fn query_range(
        &self,
        scope: Scope<'_>,
        text: &str,
        (start, end): (i64, i64),
        step: i64,
    ) -> Result<RuleResult<Vec<Series>>, Error> {
        let uncached = Caller { no_store: true, ..Caller::default() };
        let SourceReader { querier, tenant } =
            self.reader(scope.tenant, scope.sources, uncached)?;
        let query = internal_query(&*querier, &tenant, text, end, scope.allows_partial())?.query;
        let response = querier.range(tenant, RangeQuery { query, start, end, step }).await?;
        let QueryValue::Matrix(mut series) = response.value else {
            return Err(Error::execution("range query result is not a matrix"));
        };
        series.iter_mut().for_each(|series| scope.add_label(&mut series.labels));
        Ok(RuleResult { samples: series, memory: response.reservation })
    }

    /// Evaluates several expressions lazily, in order. If they read only their own tenant, data that
    /// they share is read only once.
    pub(crate) fn query_all<'a>(
        &'a self,
        scope: Scope<'a>,
        texts: impl Iterator<Item = &'a str>,
        at_ms: i64,
    ) -> BoxStream<'a, Result<RuleResult, Error>> {
        if !scope.is_own_tenant() {
            let queries: Vec<_> = texts.map(|text| self.query(scope, text, at_ms)).collect();
            return stream::iter(queries).buffered(1).boxed();
        }
        let (querier, is_partial) = (&*self.querier, scope.allows_partial());
        let queries =
            texts.map(|text| internal_query(querier, scope.tenant, text, at_ms, is_partial));
        match queries.collect::<Result<Vec<_>, Error>>() {
            Ok(queries) => {
                let responses = self.querier.instant_batch(scope.tenant, queries);
                responses.map(move |response| scope.result(response?)).boxed()
            }
            Err(error) => stream::repeat_with(move || Err(error.clone())).boxed(),
        }
    }

    /// Writes samples with the timestamp `at_ms`; see [`write_samples`].
    pub(crate) async fn write(
        &self,
        tenant: &TenantId,
        samples: impl IntoIterator<Item = OutputSample>,
        at_ms: i64,
    ) -> Result<RefusalSummary, Error> {
        write_samples(&*self.writer, Producer::Ruler, tenant, samples, at_ms).await
    }
}
