//! The deletion records in the bucket (`docs/formats/tenant-deletions.md`).
//!
//! Each change of a tenant's deletion creates the record with the next number, and fails if that
//! record exists. A cancellation and the start of the purge therefore cannot both succeed. Records
//! are never changed or removed.

use std::collections::BTreeMap;

use futures::stream::{self, StreamExt};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use varve_bucket::{Bucket, PutOutcome, paths};
use varve_model::format::Data;
use varve_model::{Error, ErrorKind, TenantId};
use varve_runtime::random_bytes;
use varve_service::{DeletionState, TenantDeletion};

const MAX_RECORD_BYTES: u64 = 64 << 10;
/// Maximum number of records that are read concurrently.
const READ_CONCURRENCY: usize = 32;

/// One state of a tenant's deletion. The default precedes the first record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) number: u64,
    /// The deletion, or `None` if the tenant was restored.
    pub(crate) deletion: Option<TenantDeletion>,
    /// The limits that the tenant keeps if its entry is removed, or `None` if it has had no entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) limits: Option<Value>,
}

impl Record {
    /// Returns the record that follows this record. The limits are kept unless the name of a purged
    /// tenant is released.
    pub(crate) fn next(&self, deletion: Option<TenantDeletion>) -> Self {
        let was_purged = self.deletion.is_some_and(|at| at.state != DeletionState::Scheduled);
        let limits = self.limits.clone().filter(|_| deletion.is_some() || !was_purged);
        Self { number: self.number + 1, deletion, limits }
    }

    /// Returns whether the record may be a copy from release 0.3.0, which omits the limits.
    fn may_lack_limits(&self) -> bool {
        self.limits.is_none()
            && self.deletion.is_some_and(|at| at.state == DeletionState::Scheduled)
    }
}

/// The newest record of each tenant.
pub(crate) type Records = BTreeMap<TenantId, Record>;

#[derive(Serialize, Deserialize)]
struct RecordObject {
    format: u32,
    /// A random value, with which a retried request recognizes its own object.
    token: String,
    deletion: Option<TenantDeletion>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    limits: Option<Value>,
}

/// Returns the newest record of a tenant.
pub(crate) async fn newest(bucket: &Bucket, tenant: &TenantId) -> Result<Record, Error> {
    let objects = bucket.list(&paths::tenant_deletions().join(tenant.as_str())).await?;
    let records = objects.iter().filter_map(|object| paths::parse_tenant_deletion(&object.path));
    match records.map(|(_, number)| number).max() {
        Some(number) => read(bucket, tenant, number).await,
        None => Ok(Record::default()),
    }
}

/// Checks that the bucket records no deletion of `tenant`, not even a scheduled deletion.
///
/// # Errors
/// Returns `Forbidden` if the tenant has a deletion. Also fails if the record cannot be read.
pub async fn check_not_deleted(bucket: &Bucket, tenant: &TenantId) -> Result<(), Error> {
    let state = match newest(bucket, tenant).await?.deletion.map(|deletion| deletion.state) {
        None => return Ok(()),
        Some(DeletionState::Scheduled) => "is scheduled for deletion",
        Some(DeletionState::Purging | DeletionState::Deleted) => "was deleted",
    };
    let name = varve_model::shell::operand(tenant.as_str());
    let message =
        format!("tenant {tenant} {state}; restore it with `varve tenants restore {name}`");
    Err(Error::new(ErrorKind::Forbidden, message))
}

/// Returns the state in an encoded record, or `None` if the record has no deletion or is corrupt.
pub fn recorded_state(json: &[u8]) -> Option<DeletionState> {
    Some(serde_json::from_slice::<RecordObject>(json).ok()?.deletion?.state)
}

/// Updates `records` from the bucket, reading only the objects that are new.
///
/// # Errors
/// Returns the first error. A tenant whose record is unreadable keeps its previous record and does
/// not affect the others.
pub(crate) async fn update(bucket: &Bucket, records: &mut Records) -> Result<(), Error> {
    let objects = bucket.list(&paths::tenant_deletions()).await?;
    // The listing is sorted, so the highest number of a tenant comes last.
    let mut numbers = BTreeMap::new();
    numbers.extend(objects.iter().filter_map(|object| paths::parse_tenant_deletion(&object.path)));
    records.retain(|tenant, _| numbers.contains_key(tenant));
    numbers.retain(|tenant, number| {
        records.get(tenant).is_none_or(|old| old.number != *number || old.may_lack_limits())
    });
    let reads = stream::iter(numbers).map(|(tenant, number)| async move {
        read(bucket, &tenant, number).await.map(|record| (tenant, record))
    });
    let (mut reads, mut outcome) = (reads.buffer_unordered(READ_CONCURRENCY), Ok(()));
    while let Some(result) = reads.next().await {
        outcome = outcome.and(result.map(|new| records.extend([new])));
    }
    outcome
}

/// Creates a record from [`Record::next`]. Returns `None` if another change came first.
pub(crate) async fn append(
    bucket: &Bucket,
    tenant: &TenantId,
    record: Record,
) -> Result<Option<Record>, Error> {
    let token = format!("{:032x}", u128::from_le_bytes(random_bytes()));
    let format = Data::TenantDeletion.write_version().into();
    let Record { number, deletion, limits } = record.clone();
    let json = serde_json::to_vec(&RecordObject { format, token, deletion, limits });
    let json = json.map_err(|e| Error::new(ErrorKind::Internal, e.to_string()))?;
    if json.len() as u64 > MAX_RECORD_BYTES {
        return Err(Error::invalid(format!(
            "the alertmanagers limit of tenant {tenant} exceeds the {MAX_RECORD_BYTES} bytes of a \
             deletion record; shorten it"
        )));
    }
    let outcome =
        bucket.put_if_absent(&paths::tenant_deletion(tenant, number), json.into()).await?;
    Ok((outcome == PutOutcome::Created).then_some(record))
}

async fn read(bucket: &Bucket, tenant: &TenantId, number: u64) -> Result<Record, Error> {
    let path = paths::tenant_deletion(tenant, number);
    let cause = match serde_json::from_slice(&bucket.get(&path, MAX_RECORD_BYTES).await?) {
        Ok(RecordObject { format, deletion, limits, .. })
            if Data::TenantDeletion.can_read(format) =>
        {
            return Ok(Record { number, deletion, limits });
        }
        Ok(RecordObject { format, .. }) => format!("format {format} is not supported"),
        Err(error) => error.to_string(),
    };
    Err(Error::new(ErrorKind::Corrupt, format!("failed to read {path}: {cause}")))
}
