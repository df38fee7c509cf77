//! Files and directories of the simulated disk. Each has a live state that processes see, a durable
//! state that survives a power failure, and a list of pending changes.

use std::collections::BTreeMap;
use std::ffi::OsString;

/// Inode of the root directory.
pub(super) const ROOT: u64 = 0;

/// Directory entries: inode numbers by name.
pub(super) type Names = BTreeMap<OsString, u64>;

#[derive(Default)]
pub(super) struct Inode {
    pub(super) node: Node,
    /// Number of open handles.
    pub(super) handles: u32,
    /// The holder of the file lock, as the epoch that identifies its simulated process and its
    /// handle ID.
    pub(super) locked: Option<(u64, u64)>,
    pub(super) modified: u64,
}

pub(super) enum Node {
    File(File),
    Dir(Dir),
}

impl Default for Node {
    fn default() -> Self {
        Self::File(File::default())
    }
}

#[derive(Default)]
pub(super) struct File {
    pub(super) live: Vec<u8>,
    pub(super) durable: Vec<u8>,
    pub(super) pending: Vec<Change>,
    /// Whether a failed sync left bytes that are readable but will never be persisted.
    pub(super) stale: bool,
}

#[derive(Default)]
pub(super) struct Dir {
    pub(super) live: Names,
    pub(super) durable: Names,
    pub(super) pending: Vec<NameChange>,
}

#[derive(Clone)]
pub(super) enum Change {
    Write { offset: usize, bytes: Vec<u8> },
    Len(usize),
}

/// A change to the entries of one directory.
#[derive(Clone)]
pub(super) enum NameChange {
    Link(OsString, u64),
    /// A rename into this directory. The source may be in another directory.
    Rename {
        from: (u64, OsString),
        to: OsString,
        inode: u64,
    },
    Remove(OsString),
}

/// Vigna's SplitMix64 generator, used to choose which writes are lost.
pub(super) struct SplitMix(pub(super) u64);

impl SplitMix {
    pub(super) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    pub(super) fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.next() % bound.max(1) as u64).unwrap_or(0)
    }

    pub(super) fn coin(&mut self) -> bool {
        self.next() & 1 == 1
    }
}

impl Change {
    pub(super) fn apply(&self, bytes: &mut Vec<u8>) {
        match self {
            Self::Write { offset, bytes: new } => {
                let end = offset + new.len();
                if bytes.len() < end {
                    bytes.resize(end, 0);
                }
                bytes[*offset..end].copy_from_slice(new);
            }
            Self::Len(len) => bytes.resize(*len, 0),
        }
    }
}

impl File {
    pub(super) fn change(&mut self, change: Change) {
        change.apply(&mut self.live);
        self.pending.push(change);
    }

    pub(super) fn sync(&mut self) {
        for change in self.pending.drain(..) {
            change.apply(&mut self.durable);
        }
    }

    /// Persists a random subset of fragments of the pending writes, in random order.
    pub(super) fn persist_partially(&mut self, random: &mut SplitMix) {
        let mut fragments = Vec::new();
        for change in self.pending.drain(..) {
            match change {
                Change::Write { mut offset, bytes } => {
                    let mut rest = &bytes[..];
                    while !rest.is_empty() {
                        let (fragment, next) = rest.split_at(1 + random.below(rest.len()));
                        fragments.push(Change::Write { offset, bytes: fragment.to_vec() });
                        offset += fragment.len();
                        rest = next;
                    }
                }
                len @ Change::Len(_) => fragments.push(len),
            }
        }
        for last in (1..fragments.len()).rev() {
            fragments.swap(last, random.below(last + 1));
        }
        self.stale |= !fragments.is_empty();
        for fragment in fragments {
            if random.coin() {
                fragment.apply(&mut self.durable);
            }
        }
    }

    /// Simulates a power failure, after which only durable bytes remain.
    pub(super) fn power_cut(&mut self, random: &mut SplitMix) {
        self.persist_partially(random);
        if std::mem::take(&mut self.stale) {
            self.live.clone_from(&self.durable);
        }
    }
}
