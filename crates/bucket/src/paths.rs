//! All object paths that Varve uses.
//!
//! ```text
//! <tenant>/catalog/00000000000000000017.json    manifest of version 17
//! <tenant>/catalog/hint.json                    a recent version number
//! <tenant>/catalog/floor/00000000000000000003   third raise of the floor
//! <tenant>/catalog/leaf/<ulid>-<hash>.json      block entries of one window
//! <tenant>/has-catalog                          marker: the tenant has a catalog
//! <tenant>/blocks/<ulid>/<file>                 a block's files, marks and quarantine note
//! <tenant>/gone/<ulid>.json                     cuts whose blocks were garbage collected
//! <tenant>/lost/<partition>_<window>_<cut>      marker: the loss of a cut has been reported
//! <tenant>/deletions/<ulid>.json                a deletion of samples
//! <tenant>/deletions/<ulid>-erased-<v>-<ms>     no block holds the samples since version v
//! <tenant>/deletions/<ulid>-gone-<ms>           no file holds the samples since this time
//! <tenant>/raw-horizon/<ms>                     raw samples up to this time have expired
//! <tenant>/undone-imports/<start>_<end>_<v>     the IDs of undone imports into this range
//! <tenant>/import-origins/<hash>_<hash>_<ulid>  the external labels that an import gave a block
//! __varve/written                               written by the health probe
//! __varve/clock                                 written to read the store's clock
//! __varve/check/<ulid>/<n>                      temporary objects of the check of the store
//! __varve/check/existing-<n>                    an object that the check tries to create again
//! __varve/unsuitable                            marker: the defects of the store, one per line
//! __varve/retention/<hash>.json                 current or replaced retention settings
//! __varve/scrub.json                            the progress of the verification of all blocks
//! __varve/credential-owners.json                the users of current and removed credentials
//! __varve/intents/<hash>/<name>                 pending creates of a single writer
//! __varve/cluster/<name>                        the cluster table (docs/formats/cluster.md)
//! __varve/has-cluster                           marker: the bucket has had a cluster
//! __varve/missing/<start>_<end>_<tenant>        marker: a restore could not recover this period
//! __varve/restored                              the last restore (docs/formats/backup.md)
//! __varve/queried/<tenant>/<id>.json            selectors that queries have used
//! __varve/rules/<tenant>/<namespace>/<group>    an uploaded rule group
//! __varve/rules-state/<hash>.json               alert state of a rule group
//! __varve/kube-rules/<tenant>/<hash>.json       last valid PrometheusRule objects
//! __varve/push-groups/<tenant>/<hash>/<name>    pushed metrics (docs/formats/pushed-groups.md)
//! __varve/tenant-deletions/<tenant>/<n>.json    the nth state of a tenant's deletion
//! ```

use std::fmt;

use object_store::path::Path;
use ulid::Ulid;
use varve_model::TenantId;

use crate::catalog::CutKey;

/// File name of the note that is stored with a quarantined block.
pub const QUARANTINE_NOTE: &str = "set-aside.json";

/// The path of an object, relative to the bucket's root. It cannot escape the root, because every
/// part is encoded as a single segment.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ObjectPath(Path);

impl ObjectPath {
    /// Creates a path from `parts`, percent-encoding characters that object stores do not accept.
    pub fn from_parts<'a>(parts: impl IntoIterator<Item = &'a str>) -> Self {
        Self(Path::from_iter(parts))
    }

    /// Parses the result of [`ObjectPath::as_str`]. Returns `None` if `text` is not a valid path.
    pub fn parse(text: &str) -> Option<Self> {
        Path::parse(text).ok().map(Self)
    }

    /// Returns the directory that contains this path, or `None` for a path with one segment.
    pub fn parent(&self) -> Option<Self> {
        Self::parse(self.as_str().rsplit_once('/')?.0)
    }

    /// Returns whether this path is inside the directory `dir`.
    pub fn is_in(&self, dir: &Self) -> bool {
        self.0.prefix_matches(&dir.0)
    }

    /// Wraps a path returned by a listing, which is already encoded.
    pub(crate) fn listed(path: Path) -> Self {
        Self(path)
    }

    pub(crate) fn inner(&self) -> &Path {
        &self.0
    }

    /// Returns the path as a string, with `/` between segments.
    pub fn as_str(&self) -> &str {
        self.0.as_ref()
    }

    /// Returns the last segment.
    pub fn file_name(&self) -> &str {
        self.0.as_ref().rsplit('/').next().unwrap_or_default()
    }

    /// Returns this path with `part` appended as one segment.
    pub fn join(&self, part: &str) -> Self {
        Self(self.0.clone().join(part))
    }
}

impl fmt::Display for ObjectPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Debug for ObjectPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

/// Returns the root of the bucket.
pub fn root() -> ObjectPath {
    ObjectPath(Path::ROOT)
}

/// Returns the directory that the health probe lists and writes to. It cannot collide with a tenant
/// name.
pub fn probe() -> ObjectPath {
    ObjectPath::from_parts(["__varve"])
}

/// Returns the path of the object that the health probes of all processes share.
pub(crate) fn written() -> ObjectPath {
    probe().join("written")
}

/// Returns the directory of the periods that a restore could not recover.
pub(crate) fn missing() -> ObjectPath {
    probe().join("missing")
}

/// Returns the path of the record of the last restore of the whole bucket.
pub fn restored() -> ObjectPath {
    probe().join("restored")
}

/// Returns the directories that hold the rules, alert state and other durable state of all tenants.
/// The other directories under `__varve` describe running processes.
pub fn shared_state() -> [ObjectPath; 7] {
    let kubernetes_rules = probe().join("kube-rules");
    [
        rules(),
        rules_state(),
        kubernetes_rules,
        push_groups(),
        queried_tenants(),
        retention(),
        tenant_deletions(),
    ]
}

/// Returns the directories of a tenant that hold the records of its deletions and imports.
pub fn tenant_records(tenant: &TenantId) -> [ObjectPath; 3] {
    [deletions(tenant), undone_imports(tenant), import_origins(tenant)]
}

/// Returns the directory in which the check of the object store creates its objects.
pub(crate) fn checks() -> ObjectPath {
    probe().join("check")
}

/// Returns the path of the marker that suspends creates and deletions in all processes.
pub(crate) fn unsuitable() -> ObjectPath {
    probe().join("unsuitable")
}

/// Returns the directory that holds a single writer's intents to create the object at `path`.
pub(crate) fn intents(path: &ObjectPath) -> ObjectPath {
    let hash = xxhash_rust::xxh3::xxh3_128(path.as_str().as_bytes());
    probe().join("intents").join(&format!("{hash:032x}"))
}

/// Returns the directory that records the selectors of a tenant's queries.
pub fn queried(tenant: &TenantId) -> ObjectPath {
    queried_tenants().join(tenant.as_str())
}

/// Returns the directory that has a subdirectory for each tenant that has been queried.
pub fn queried_tenants() -> ObjectPath {
    probe().join("queried")
}

/// Returns the directory of the cluster table.
pub fn cluster() -> ObjectPath {
    ObjectPath::from_parts(["__varve", "cluster"])
}

/// Returns the directories whose objects can contain the cluster secret.
pub(crate) fn secret_directories() -> [ObjectPath; 2] {
    [cluster(), probe().join("intents")]
}

/// Returns the path of the marker that shows that the bucket has had a cluster.
pub fn has_cluster() -> ObjectPath {
    probe().join("has-cluster")
}

/// Returns the directory in which compactors publish their retention settings.
pub fn retention() -> ObjectPath {
    probe().join("retention")
}

/// Returns the path of the retention settings of the compactor on `node`.
pub fn retention_of(node: &str) -> ObjectPath {
    retention().join(&format!("{:032x}.json", xxhash_rust::xxh3::xxh3_128(node.as_bytes())))
}

/// Returns the path of the progress of the scrub, which verifies all blocks.
pub fn scrub() -> ObjectPath {
    probe().join("scrub.json")
}

/// Returns the path of the list of the owners of current and removed credentials.
pub fn credential_owners() -> ObjectPath {
    probe().join("credential-owners.json")
}

/// Returns the directory of uploaded rule groups.
pub fn rules() -> ObjectPath {
    ObjectPath::from_parts(["__varve", "rules"])
}

/// Returns the tenant that owns an object under [`rules`].
pub fn rules_tenant(path: &str) -> Option<TenantId> {
    tenant_of(path.split('/').nth(2)?)
}

/// Returns the directory of the persisted state of rule groups.
pub fn rules_state() -> ObjectPath {
    ObjectPath::from_parts(["__varve", "rules-state"])
}

/// Returns the directory of the saved `PrometheusRule` objects of a tenant.
pub fn kubernetes_rules(tenant: &TenantId) -> ObjectPath {
    probe().join("kube-rules").join(tenant.as_str())
}

/// Returns the directory of the metrics pushed by batch jobs.
pub fn push_groups() -> ObjectPath {
    probe().join("push-groups")
}

/// Returns the tenant and the group directory of an object under [`push_groups`].
pub fn push_group_of(object: &ObjectPath) -> Option<(TenantId, ObjectPath)> {
    let [_, _, tenant, group, _] = object.as_str().split('/').collect::<Vec<_>>()[..] else {
        return None;
    };
    let tenant = tenant_of(tenant)?;
    let dir = push_groups().join(tenant.as_str()).join(group);
    Some((tenant, dir))
}

/// Returns the directories under `__varve` that hold the rules, pushed metrics and queried selectors
/// of a tenant.
pub fn tenant_directories(tenant: &TenantId) -> [ObjectPath; 4] {
    [
        rules().join(tenant.as_str()),
        kubernetes_rules(tenant),
        push_groups().join(tenant.as_str()),
        queried(tenant),
    ]
}

/// Returns the directory of the records of deleted tenants.
pub fn tenant_deletions() -> ObjectPath {
    probe().join("tenant-deletions")
}

/// Returns the path of one record of a tenant's deletion. Numbers start at 1.
pub fn tenant_deletion(tenant: &TenantId, number: u64) -> ObjectPath {
    tenant_deletions().join(tenant.as_str()).join(&format!("{number:020}.json"))
}

/// Parses the tenant and the record number of an object under [`tenant_deletions`].
pub fn parse_tenant_deletion(object: &ObjectPath) -> Option<(TenantId, u64)> {
    let [_, _, tenant, name] = object.as_str().split('/').collect::<Vec<_>>()[..] else {
        return None;
    };
    Some((tenant_of(tenant)?, manifest_version(name)?))
}

/// Returns the root directory of a tenant.
pub fn tenant(tenant: &TenantId) -> ObjectPath {
    ObjectPath::from_parts([tenant.as_str()])
}

/// Parses a top-level directory name as a tenant. Returns `None` if it is not a valid tenant name.
pub fn tenant_of(part: &str) -> Option<TenantId> {
    // `*` is the only character allowed in tenant names that is percent-encoded in paths.
    TenantId::new(&part.replace("%2A", "*")).ok()
}

/// Returns the directory that holds a tenant's catalog.
pub fn catalog(tenant: &TenantId) -> ObjectPath {
    self::tenant(tenant).join("catalog")
}

/// Returns the path of the marker object used to detect that a tenant's catalog was lost.
pub fn has_catalog(tenant: &TenantId) -> ObjectPath {
    self::tenant(tenant).join("has-catalog")
}

/// Returns the path of the manifest, the object that defines catalog version `version`.
pub fn manifest(tenant: &TenantId, version: u64) -> ObjectPath {
    catalog(tenant).join(&format!("{version:020}.json"))
}

/// Parses the version number from a manifest's file name.
pub fn manifest_version(file_name: &str) -> Option<u64> {
    let digits = file_name.strip_suffix(".json")?;
    let all_digits = digits.len() == 20 && digits.bytes().all(|b| b.is_ascii_digit());
    if all_digits { digits.parse().ok() } else { None }
}

/// Returns the path of the hint, an object that holds a recent catalog version number. Readers
/// start their search for the newest version there.
pub fn hint(tenant: &TenantId) -> ObjectPath {
    catalog(tenant).join("hint.json")
}

/// Returns the path of a floor object, which records the highest garbage collected catalog version.
/// Each update creates a new object with the next `sequence` number, starting at 1.
pub fn floor(tenant: &TenantId, sequence: u64) -> ObjectPath {
    floors(tenant).join(&format!("{sequence:020}"))
}

/// Returns the directory of a tenant's floor objects.
pub fn floors(tenant: &TenantId) -> ObjectPath {
    catalog(tenant).join("floor")
}

/// Returns the directory of a tenant's leaves, the catalog objects that each list the blocks of one
/// two-hour window.
pub fn leaves(tenant: &TenantId) -> ObjectPath {
    catalog(tenant).join("leaf")
}

/// Returns the path of a leaf (the block list of one window), given its `LeafRef::name`.
pub fn leaf(tenant: &TenantId, name: &str) -> ObjectPath {
    leaves(tenant).join(name)
}

/// Returns the file name of a leaf with content hash `hash`, written by commit attempt `id`.
pub fn leaf_name(id: Ulid, hash: u128) -> String {
    format!("{}-{hash:032x}.json", id.to_string())
}

/// Parses the commit attempt ID and the content hash from a leaf's file name.
pub fn parse_leaf_name(name: &str) -> Option<(Ulid, u128)> {
    let (id, hash) = name.strip_suffix(".json")?.split_once('-')?;
    if hash.len() != 32 {
        return None;
    }
    Some((Ulid::from_string(id).ok()?, u128::from_str_radix(hash, 16).ok()?))
}

/// Returns the directory of the objects that record up to which time a tenant's raw samples have
/// expired.
pub(crate) fn raw_horizons(tenant: &TenantId) -> ObjectPath {
    self::tenant(tenant).join("raw-horizon")
}

/// Returns the path of the object that records a raw horizon: raw samples up to `horizon`
/// (milliseconds since the epoch) have expired.
pub(crate) fn raw_horizon(tenant: &TenantId, horizon: i64) -> ObjectPath {
    raw_horizons(tenant).join(&horizon.to_string())
}

/// Returns the directory of a tenant's deletion records.
pub fn deletions(tenant: &TenantId) -> ObjectPath {
    self::tenant(tenant).join("deletions")
}

/// Returns the path of the object that holds a deletion's selectors and time range.
pub(crate) fn deletion(tenant: &TenantId, id: Ulid) -> ObjectPath {
    deletions(tenant).join(&format!("{}.json", id.to_string()))
}

/// Returns the path of the object that records that a deletion has been applied to all blocks.
/// `version` is the first catalog version without the deleted samples, and `ms` is its creation
/// time.
pub(crate) fn deletion_erased(tenant: &TenantId, id: Ulid, version: u64, ms: i64) -> ObjectPath {
    deletions(tenant).join(&format!("{}-erased-{version:020}-{ms}", id.to_string()))
}

/// Returns the path of the object that records when the last file with a deletion's samples was
/// removed. `ms` is that time, in milliseconds since the epoch.
pub(crate) fn deletion_files_removed(tenant: &TenantId, id: Ulid, ms: i64) -> ObjectPath {
    deletions(tenant).join(&format!("{}-gone-{ms}", id.to_string()))
}

/// The kind of an object under [`deletions`], with the values encoded in its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeletionObject {
    Content,
    Erased(u64, i64),
    Gone(i64),
}

/// Parses the deletion ID and the object kind from a file name under [`deletions`].
pub(crate) fn parse_deletion(file_name: &str) -> Option<(Ulid, DeletionObject)> {
    let (id, kind) = match file_name.strip_suffix(".json") {
        Some(id) => (id, DeletionObject::Content),
        None => match file_name.split('-').collect::<Vec<_>>()[..] {
            [id, "erased", version, ms] => {
                (id, DeletionObject::Erased(version.parse().ok()?, ms.parse().ok()?))
            }
            [id, "gone", ms] => (id, DeletionObject::Gone(ms.parse().ok()?)),
            _ => return None,
        },
    };
    Some((Ulid::from_string(id).ok()?, kind))
}

/// Returns the directory of a tenant's blocks.
pub fn blocks(tenant: &TenantId) -> ObjectPath {
    self::tenant(tenant).join("blocks")
}

/// Returns the directory that records which ingester uploads (*cuts*) have had their blocks garbage
/// collected. A catalog rebuild uses these records to skip duplicate uploads.
pub fn gone(tenant: &TenantId) -> ObjectPath {
    self::tenant(tenant).join("gone")
}

/// Returns the path of the marker that shows that the loss of a cut has been reported.
pub(crate) fn lost_cut(tenant: &TenantId, cut: CutKey) -> ObjectPath {
    let CutKey { partition, window_end, cut } = cut;
    self::tenant(tenant).join("lost").join(&format!("{partition}_{window_end}_{cut}"))
}

/// Returns the directory of the markers that record the time ranges of undone imports.
pub fn undone_imports(tenant: &TenantId) -> ObjectPath {
    self::tenant(tenant).join("undone-imports")
}

/// Returns the directory that records which external labels each import has given its source blocks.
pub fn import_origins(tenant: &TenantId) -> ObjectPath {
    self::tenant(tenant).join("import-origins")
}

/// Returns the directory of one block.
pub fn block(tenant: &TenantId, id: Ulid) -> ObjectPath {
    blocks(tenant).join(&id.to_string())
}

/// Returns the path of one file of a block.
pub fn block_file(tenant: &TenantId, id: Ulid, file: &str) -> ObjectPath {
    block(tenant, id).join(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn object_names_round_trip() {
        let id = Ulid::from_parts(1_700_000_000_000, 7);
        let name = leaf_name(id, 0xabc);
        assert_eq!(parse_leaf_name(&name), Some((id, 0xabc)));
        let odd = TenantId::new("a.b_c!*'()-x").unwrap();
        assert_eq!(tenant_of(tenant(&odd).as_str()), Some(odd.clone()));
        let path = manifest(&odd, 17);
        assert_eq!(manifest_version(path.file_name()), Some(17));
        assert_eq!(path.file_name(), "00000000000000000017.json");
        for bad in ["hint.json", "17.json", "+0000000000000000017.json", "x", ""] {
            assert_eq!(manifest_version(bad), None, "{bad}");
        }
        for bad in ["x.json", "a-b.json", "", "-.json"] {
            assert_eq!(parse_leaf_name(bad), None, "{bad}");
        }
        for (path, kind) in [
            (deletion(&odd, id), DeletionObject::Content),
            (deletion_erased(&odd, id, 7, 1_600), DeletionObject::Erased(7, 1_600)),
            (deletion_files_removed(&odd, id, 1_600), DeletionObject::Gone(1_600)),
        ] {
            assert_eq!(parse_deletion(path.file_name()), Some((id, kind)), "{path}");
        }
        for bad in ["x.json", "x-gone-1", "x", "", "-erased-1-2"] {
            assert_eq!(parse_deletion(bad), None, "{bad}");
        }
    }
}
