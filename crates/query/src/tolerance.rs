//! The failures of sources after which a session continues with a partial result.

use varve_model::{Error, ErrorKind, Omission};

use crate::Session;

/// The failures that a session records in its coverage instead of returning them. Each level
/// includes the previous level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tolerance {
    /// Every failure of a source fails the read.
    Nothing,
    /// Corrupt and missing files, which a retry cannot read either.
    Damage,
    /// An unavailable partition, store-gateway or bucket.
    Unavailability,
}

impl Tolerance {
    /// Returns whether `error` is one of the failures of this level.
    pub(crate) fn covers(self, error: &Error) -> bool {
        match error.kind {
            ErrorKind::Corrupt | ErrorKind::NotFound => self >= Self::Damage,
            ErrorKind::Unavailable | ErrorKind::Timeout | ErrorKind::Conflict => {
                self == Self::Unavailability
            }
            _ => false,
        }
    }
}

impl Session {
    /// Returns whether a read may continue without the source that has failed with `error`.
    pub fn tolerates(&self, error: &Error) -> bool {
        // A lack of memory is also `Unavailable`, but is not a failure of the source.
        let lacks_memory = error.kind == ErrorKind::Unavailable && self.budget.was_exhausted();
        self.tolerance.covers(error) && !lacks_memory
    }

    /// Records that the data that `subject` names is missing because of `error`.
    ///
    /// # Errors
    /// Returns `error` if the session does not tolerate it.
    pub(crate) fn omit(&self, subject: &str, error: Error) -> Result<(), Error> {
        if !self.tolerates(&error) {
            return Err(error);
        }
        let text = format!("{subject} are missing: {error}");
        self.update_coverage(|c| c.omissions.add(Omission::UnreadableSource, text));
        Ok(())
    }
}
