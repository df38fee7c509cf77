//! The magic bytes of seal files: seven letters for the file type, and the version as a digit.

use varve_model::format::Data;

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

    /// Returns whether `bytes` identify this file type, in a version that this build can read.
    pub(crate) fn matches(self, bytes: &[u8]) -> bool {
        let Self(letters, data) = self;
        matches!(bytes.strip_prefix(letters), Some([digit]) if data.can_read(digit.wrapping_sub(b'0')))
    }
}
