//! Compensated sums and averages of native histograms.
//!
//! An average uses a sum and a count until the sum overflows, and then switches to an incremental
//! mean.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use varve_model::{Histogram, ResetHint};

use super::{FloatHistogram, IncompatibleSchemas};
use crate::annotations::{Annotation, HistogramOperation};
use crate::ast::Span;

/// A running sum or average of histograms.
#[derive(Serialize, Deserialize)]
pub(crate) struct Total {
    value: FloatHistogram,
    average: bool,
    count: f64,
    incremental: bool,
    /// Whether the inputs mixed exponential and custom buckets.
    failed: bool,
    reconciled: bool,
    reset_seen: bool,
    no_reset_seen: bool,
    has_mixed_schemas: bool,
    has_mixed_thresholds: bool,
}

impl Total {
    /// Creates a running sum or average that starts with the histogram `h`.
    pub(crate) fn new(h: &Histogram, average: bool) -> Self {
        let mut total = Self {
            value: FloatHistogram::of(h),
            average,
            count: 1.0,
            incremental: false,
            failed: false,
            reconciled: false,
            reset_seen: false,
            no_reset_seen: false,
            has_mixed_schemas: false,
            has_mixed_thresholds: false,
        };
        total.record_hint(h);
        total
    }

    fn record_hint(&mut self, h: &Histogram) {
        self.reset_seen |= h.reset_hint == ResetHint::CounterReset;
        self.no_reset_seen |= h.reset_hint == ResetHint::NotCounterReset;
    }

    /// Returns whether the sum or average has failed and will not produce a result.
    pub(crate) fn failed(&self) -> bool {
        self.failed
    }

    /// Marks the sum or average as failed, so that it ignores further histograms.
    pub(crate) fn fail(&mut self) {
        self.failed = true;
    }

    /// Emits an annotation if the inputs had different custom buckets, which were merged to their
    /// common bounds.
    pub(crate) fn annotate_reconciled(&self, annotate: &dyn Fn(Annotation), span: Span) {
        if self.reconciled {
            let operation = HistogramOperation::Aggregation;
            annotate(Annotation::mismatched_custom_buckets(operation, span));
        }
    }

    /// Adds a histogram.
    pub(crate) fn add(&mut self, h: &Histogram) {
        if self.failed {
            return;
        }
        self.count += 1.0;
        self.record_hint(h);
        self.record_layout(h.schema, h.zero_threshold);
        if let Err(IncompatibleSchemas) = self.try_add(FloatHistogram::of(h)) {
            self.failed = true;
        }
    }

    fn record_layout(&mut self, schema: i32, zero_threshold: f64) {
        self.has_mixed_schemas |= schema != self.value.schema;
        self.has_mixed_thresholds |= zero_threshold != self.value.zero_threshold;
    }

    /// Adds the histograms of another running sum or average. The result is valid only if
    /// [`Self::depends_on_order`] then returns false.
    pub(crate) fn merge(&mut self, other: &Self) {
        self.record_layout(other.value.schema, other.value.zero_threshold);
        match self.value.add_compensated(&other.value) {
            Ok(flags) => self.reconciled |= flags.reconciled,
            Err(IncompatibleSchemas) => self.failed = true,
        }
        self.count += other.count;
        self.incremental |= other.incremental;
        self.failed |= other.failed;
        self.reconciled |= other.reconciled;
        self.reset_seen |= other.reset_seen;
        self.no_reset_seen |= other.no_reset_seen;
        self.has_mixed_schemas |= other.has_mixed_schemas;
        self.has_mixed_thresholds |= other.has_mixed_thresholds;
    }

    /// Returns whether the result or its annotations may depend on the order of the inputs, apart
    /// from rounding. `has_floats` is true if the inputs also include floats.
    pub(crate) fn depends_on_order(&self, has_floats: bool) -> bool {
        // A zero bucket grows to a bucket boundary of the schema that the sum has at that moment.
        let has_uncertain_zero_bucket = self.has_mixed_schemas && self.has_mixed_thresholds;
        self.failed
            || self.incremental
            || self.value.has_overflow()
            || has_uncertain_zero_bucket
            || (self.reconciled && has_floats)
    }

    /// Increases the count that an average is divided by. This is needed if some of the added
    /// histograms were themselves sums of several histograms, as in rollups.
    pub(crate) fn add_count(&mut self, more: usize) {
        self.count += more as f64;
    }

    fn try_add(&mut self, mut h: FloatHistogram) -> Result<(), IncompatibleSchemas> {
        if !self.average {
            self.reconciled |= self.value.add_compensated(&h)?.reconciled;
            return Ok(());
        }
        let n = self.count;
        if !self.incremental {
            let mut next = self.value.clone();
            self.reconciled |= next.add_compensated(&h)?.reconciled;
            if !next.has_overflow() {
                self.value = next;
                return Ok(());
            }
            self.incremental = true;
            self.value.divide(n - 1.0);
        }
        self.value.multiply((n - 1.0) / n);
        h.divide(n);
        self.reconciled |= self.value.add_compensated(&h)?.reconciled;
        Ok(())
    }

    /// Returns the result and emits its annotations. Returns `None` if the inputs mixed exponential
    /// and custom buckets.
    pub(crate) fn finish(
        mut self,
        annotate: &dyn Fn(Annotation),
        span: Span,
        metric: &str,
    ) -> Option<FloatHistogram> {
        // After a failure, no other annotations are emitted.
        if self.failed {
            annotate(Annotation::mixed_exponential_custom(metric, span));
            return None;
        }
        self.annotate_reconciled(annotate, span);
        if self.reset_seen && self.no_reset_seen {
            let operation = HistogramOperation::Aggregation;
            annotate(Annotation::counter_reset_collision(operation, span));
        }
        if self.average && !self.incremental {
            self.value.divide(self.count);
        }
        // A single histogram is returned unchanged, which preserves the sign of zeros.
        if self.count > 1.0 {
            self.value.settle();
        }
        Some(self.value)
    }

    /// Returns the result like [`Self::finish`], with empty buckets removed.
    pub(crate) fn finish_compact(
        self,
        annotate: &dyn Fn(Annotation),
        span: Span,
        metric: &str,
    ) -> Option<Arc<Histogram>> {
        Some(Arc::new(self.finish(annotate, span, metric)?.compact().to_model()))
    }
}
