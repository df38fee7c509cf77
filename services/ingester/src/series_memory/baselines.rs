//! The recent size of each tenant, from which its growth is measured.
//!
//! The baselines are kept in a file, and are renewed periodically unless memory is short. Neither
//! time nor a restart therefore gives a tenant that has grown another part of the reserve.

use std::collections::BTreeMap;
use std::path::Path;

use varve_model::TenantId;

/// The series memory of each tenant, in bytes.
pub(super) type TenantSizes = BTreeMap<TenantId, u64>;

/// Reads the baselines. Returns `None` if the file is missing or unreadable.
pub(super) fn read(path: &Path) -> Option<TenantSizes> {
    let entry = |line: &str| {
        let (tenant, bytes) = line.split_once(' ')?;
        Some((TenantId::new(tenant).ok()?, bytes.parse().ok()?))
    };
    std::fs::read_to_string(path).ok()?.lines().map(entry).collect()
}

/// Replaces the file atomically. The change is not synced, because a lost file only makes the growth
/// start again at zero.
pub(super) fn save(path: &Path, sizes: &TenantSizes) -> std::io::Result<()> {
    let text: String = sizes.iter().map(|(tenant, bytes)| format!("{tenant} {bytes}\n")).collect();
    let temporary = path.with_extension("tmp");
    std::fs::write(&temporary, text)?;
    std::fs::rename(temporary, path)
}
