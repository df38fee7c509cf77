//! The magic bytes of seal files: seven letters for the file type, and the version as a digit.

use std::path::Path;

use varve_model::format::Data;

use crate::{HeadError, Result};

/// The letters and the kind of data that identify one type of seal file.
#[derive(Clone, Copy)]
pub(crate) struct Magic(pub(crate) &'static [u8; 7], pub(crate) Data);

impl Magic {
    /// Number of magic bytes.
    pub(crate) const LEN: usize = 8;

    /// Returns the magic bytes of a new file.
    pub(crate) fn encode(self) -> [u8; Self::LEN] {
        let Self(letters, data) = self;
        let mut bytes = [b'0' + data.write_version(); Self::LEN];
        bytes[..letters.len()].copy_from_slice(letters);
        bytes
    }

    /// Checks that `bytes` identify this file type, in a version that this build can read. The
    /// caller must have verified `bytes`, because an unsupported version does not count as damage.
    pub(crate) fn check(self, bytes: &[u8], path: &Path) -> Result<()> {
        let Self(letters, data) = self;
        let Some([digit @ b'0'..=b'9']) = bytes.strip_prefix(letters) else {
            return Err(HeadError::corrupt(path, 0, "invalid magic bytes"));
        };
        let unsupported = |source| HeadError::Format { path: path.to_owned(), source };
        data.check_version(digit - b'0').map_err(unsupported)
    }
}
