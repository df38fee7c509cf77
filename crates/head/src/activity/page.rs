//! Records when the series of one `SeriesMap` page were last written, in four bits per series.
//!
//! Time is divided into periods of five minutes. The *age* of a series is the number of periods that
//! have begun since its last write. A series is *active* while its age is below [`INACTIVE`].

/// Length of a period, in milliseconds.
pub(crate) const PERIOD_MS: i64 = 5 * 60_000;
/// The age at which a series is inactive. It is reached 15 to 20 minutes after the last write.
pub(crate) const INACTIVE: usize = 4;

/// The activity of the series of one page.
#[derive(Debug, Default)]
pub(crate) struct PageActivity {
    /// One bitmap of series references per age.
    ages: [u64; INACTIVE],
    /// The log index of the latest *refresh*: the first write of a series in a period.
    pub(crate) refresh: u64,
}

impl PageActivity {
    pub(crate) fn is_active(&self, reference: u64) -> bool {
        self.active() & bit(reference) != 0
    }

    pub(crate) fn age(&self, reference: u64) -> usize {
        self.ages.iter().position(|series| series & bit(reference) != 0).unwrap_or(INACTIVE)
    }

    /// Like [`Self::set_age`], for a write by the log entry `index`.
    #[inline]
    pub(crate) fn record_write(&mut self, reference: u64, age: usize, index: u64) -> bool {
        if self.ages[0] & bit(reference) == 0 {
            self.refresh = index;
        }
        self.set_age(reference, age)
    }

    /// Sets the age of a series. Returns whether the series has become active or inactive.
    #[inline]
    pub(crate) fn set_age(&mut self, reference: u64, age: usize) -> bool {
        if age == 0 && self.ages[0] & bit(reference) != 0 {
            return false;
        }
        let was_active = self.is_active(reference);
        self.ages.iter_mut().for_each(|series| *series &= !bit(reference));
        if let Some(series) = self.ages.get_mut(age) {
            *series |= bit(reference);
        }
        was_active != (age < INACTIVE)
    }

    /// Adds `periods` to all ages. Returns the bitmap of the series that have become inactive.
    pub(crate) fn advance(&mut self, periods: usize) -> u64 {
        let (before, periods) = (self.active(), periods.min(INACTIVE));
        self.ages.rotate_right(periods);
        self.ages[..periods].fill(0);
        before & !self.active()
    }

    fn active(&self) -> u64 {
        self.ages.iter().fold(0, |all, series| all | series)
    }
}

/// Returns the bit of a series in the bitmaps of its page.
pub(crate) fn bit(reference: u64) -> u64 {
    1 << (reference % 64)
}

/// Returns the age at `now_ms` of a series that was written at `written_ms`.
pub(crate) fn age_at(now_ms: i64, written_ms: i64) -> usize {
    let periods = now_ms.div_euclid(PERIOD_MS) - written_ms.div_euclid(PERIOD_MS);
    periods.clamp(0, INACTIVE as i64) as usize
}
