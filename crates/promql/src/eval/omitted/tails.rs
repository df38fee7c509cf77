//! Range starts that split a rollup window but need no estimates, because they follow all omitted
//! samples. The `source::tails` module describes the condition.

use varve_model::TimeRange;
use varve_model::rollup::{Resolution, Windows};

use super::Split;
use crate::eval::cursor::Cursor;
use crate::source::Ranges;

/// A check of the window tails of one series, in time order.
pub(super) struct TailCheck<'a> {
    /// The tail length for one-hour windows.
    hour: Option<i64>,
    /// The tail length for five-minute windows.
    five_minutes: Option<i64>,
    /// The timestamps of the kept floats and of the kept histograms.
    kept: [(&'a [i64], Cursor); 2],
}

impl<'a> TailCheck<'a> {
    pub(super) fn new(ranges: &Ranges, kept: [&'a [i64]; 2]) -> Self {
        Self {
            hour: ranges.tail_length(Resolution::Hour),
            five_minutes: ranges.tail_length(Resolution::FiveMinutes),
            kept: kept.map(|times| (times, Cursor::default())),
        }
    }

    /// Returns whether the ranges can split `window` only at a tail that is not dense.
    #[inline]
    pub(super) fn is_exact(&mut self, window: TimeRange) -> bool {
        let is_hour = window.end - window.start == Resolution::Hour.ms();
        let Some(length) = (if is_hour { self.hour } else { self.five_minutes }) else {
            return false;
        };
        let in_tail = |(times, cursor): &mut (&[i64], Cursor)| {
            let end = cursor.up_to(times, window.end);
            times[end.saturating_sub(2)..end].iter().filter(|t| **t > window.end - length).count()
        };
        self.kept.iter_mut().map(in_tail).sum::<usize>() < 2
    }
}

impl Split {
    /// Returns the split at `time` if it is inside the window with index `window`. No omitted sample
    /// of that window may follow `time`.
    ///
    /// `kept` holds the timestamps of the floats and of the histograms, without stale markers.
    pub(crate) fn before_tail(
        windows: &Windows,
        window: usize,
        time: i64,
        kept: [&[i64]; 2],
    ) -> Option<Self> {
        let range = windows.ranges.get(window).filter(|range| range.start < time)?;
        let [floats, histograms] = kept.map(|times| {
            let later = &times[times.partition_point(|t| *t <= time)..];
            later.iter().take_while(|t| **t <= range.end).count() as u32
        });
        Some(Self {
            time,
            window,
            floats: windows.floats[window].saturating_sub(floats),
            histograms: windows.histograms[window].saturating_sub(histograms),
            // Range functions use only the ratio of these two numbers.
            omitted: 1,
            window_omitted: 1,
        })
    }
}
