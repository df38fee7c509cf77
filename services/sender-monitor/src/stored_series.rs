//! Reads the stored series of one server.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::TryStreamExt;
use varve_model::{Error, Labels, MatchOp, Matcher, Series, TenantId, TimeRange, literal_pattern};
use varve_service::{Querier, SamplesQuery, SeriesQuery};

/// Maximum number of series that one read examines.
const MAX_SERIES: usize = 20_000;

/// Access to the stored series of one server.
pub(crate) struct StoredSeries {
    pub(crate) querier: Arc<dyn Querier>,
    pub(crate) tenant: TenantId,
    /// The matchers for the server's labels after the tenant's relabeling.
    pub(crate) server: [Matcher; 2],
    /// The server's labels before that relabeling.
    pub(crate) sent: Labels,
}

impl StoredSeries {
    /// Returns the labels of a stored series with the server's labels as they were sent.
    pub(crate) fn as_sent(&self, labels: &Labels) -> Labels {
        labels.overlaid(&self.sent)
    }

    /// Passes up to [`MAX_SERIES`] matching series to `visit`. Returns whether no data was unavailable.
    pub(crate) async fn read(
        &self,
        matchers: Vec<Matcher>,
        range: TimeRange,
        mut visit: impl FnMut(&Series) + Send,
    ) -> Result<bool, Error> {
        let query =
            SamplesQuery::new([matchers, self.server.to_vec()].concat(), range).allowing_partial();
        let (mut stream, mut count) = (self.querier.read(self.tenant.clone(), query).await?, 0);
        while count < MAX_SERIES
            && let Some(batch) = stream.batches.try_next().await?
        {
            batch.series.iter().take(MAX_SERIES - count).for_each(&mut visit);
            count += batch.series.len();
        }
        Ok(stream.omissions.is_complete())
    }

    /// Passes the labels of all matching series in memory to `visit`.
    pub(crate) async fn list(
        &self,
        matchers: Vec<Matcher>,
        range: TimeRange,
        mut visit: impl FnMut(&Labels) + Send,
    ) -> Result<(), Error> {
        let matchers = [matchers, self.server.to_vec()].concat();
        let mut batches =
            self.querier.active_series(self.tenant.clone(), matchers, range).await?.value;
        while let Some((batch, _memory)) = batches.try_next().await? {
            batch.iter().for_each(&mut visit);
        }
        Ok(())
    }

    /// Returns up to `limit` values of the label `name`.
    pub(crate) async fn label_values(
        &self,
        name: &str,
        range: TimeRange,
        limit: usize,
    ) -> Result<Vec<String>, Error> {
        let query = SeriesQuery {
            selectors: vec![self.server.to_vec()],
            range: Some(range),
            ..SeriesQuery::default()
        };
        let response =
            self.querier.label_values(self.tenant.clone(), name.to_owned(), query).await?;
        let (mut batches, mut values) = (response.value, Vec::new());
        while values.len() < limit
            && let Some((batch, _memory)) = batches.try_next().await?
        {
            values.extend(batch);
        }
        values.truncate(limit);
        Ok(values)
    }
}

/// Returns the matcher for a label that has one of `values`.
pub(crate) fn any_of<'a>(
    name: &str,
    values: impl IntoIterator<Item = &'a str>,
) -> Result<Matcher, Error> {
    let pattern = literal_pattern(BTreeSet::from_iter(values));
    Matcher::new(MatchOp::Regex, name, &pattern).map_err(|error| Error::invalid(error.to_string()))
}
