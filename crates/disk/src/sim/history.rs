//! A digest of the operations on a simulated disk, used to check that two runs are identical.

use std::ffi::OsStr;

use super::Crash;
use super::tree::{Change, SplitMix};

/// Running digest of all operations so far.
#[derive(Clone, Default)]
pub(super) struct History(u64);

impl History {
    fn record(&mut self, kind: u8, inode: u64, number: u64, bytes: &[u8]) {
        let sum = crc32c::crc32c(bytes);
        for part in [u64::from(kind), inode, number, u64::from(sum), bytes.len() as u64] {
            self.0 = SplitMix(self.0 ^ part).next();
        }
    }

    /// Records a new directory by inode only, because its name may differ between runs.
    pub(super) fn new_dir(&mut self, inode: u64) {
        self.record(1, inode, 0, &[]);
    }

    /// Records that a directory entry now points to `inode`, or was removed if that is `None`.
    pub(super) fn name(&mut self, dir: u64, name: &OsStr, inode: Option<u64>) {
        self.record(2, dir, inode.unwrap_or(u64::MAX), name.as_encoded_bytes());
    }

    pub(super) fn write(&mut self, inode: u64, change: &Change) {
        match change {
            Change::Write { offset, bytes } => self.record(3, inode, *offset as u64, bytes),
            Change::Len(len) => self.record(4, inode, *len as u64, &[]),
        }
    }

    /// Records a file or directory sync and whether it failed.
    pub(super) fn sync(&mut self, inode: u64, failed: bool) {
        self.record(5, inode, u64::from(failed), &[]);
    }

    pub(super) fn crash(&mut self, crash: Crash) {
        self.record(6, u64::from(crash == Crash::Power), 0, &[]);
    }

    /// Records the final contents of a file.
    pub(super) fn contents(&mut self, inode: u64, live: &[u8], durable: &[u8]) {
        self.record(7, inode, 0, live);
        self.record(8, inode, 0, durable);
    }

    pub(super) fn digest(&self) -> u64 {
        self.0
    }
}
