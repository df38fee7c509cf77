//! The S3 storage class of block files.

use object_store::{Attribute, Attributes};

use crate::BucketConfig;
use crate::open::endpoint;

/// Amazon's classes whose objects can be read immediately.
const READABLE: [&str; 8] = [
    "STANDARD",
    "INTELLIGENT_TIERING",
    "STANDARD_IA",
    "ONEZONE_IA",
    "GLACIER_IR",
    "REDUCED_REDUNDANCY",
    "EXPRESS_ONEZONE",
    "OUTPOSTS",
];
/// The classes whose objects must be restored before they can be read.
const ARCHIVED: [&str; 2] = ["GLACIER", "DEEP_ARCHIVE"];

/// Checks that the bucket at `url` can use the configured storage class.
pub(crate) fn validate(url: &str, config: &BucketConfig) -> Result<(), String> {
    let class = config.storage_class.as_str();
    if class.is_empty() {
        return Ok(());
    }
    // Other servers have classes of their own, which the check of the store tests.
    let is_custom = || {
        endpoint(url, config).is_some_and(|endpoint| !endpoint.contains(".amazonaws.com"))
            && class.chars().all(|c| c.is_ascii_graphic())
    };
    let cause = if !url.starts_with("s3://") && !url.starts_with("s3a://") {
        "only S3 buckets have storage classes".to_owned()
    } else if ARCHIVED.iter().any(|archived| archived.eq_ignore_ascii_case(class)) {
        "queries cannot read archived objects; use GLACIER_IR or another class that needs no restore"
            .to_owned()
    } else if !READABLE.contains(&class) && !is_custom() {
        format!("expected one of {}", READABLE.join(", "))
    } else {
        return Ok(());
    };
    Err(format!(
        "invalid storage class {class:?} (bucket.client.storage_class, or X-Amz-Storage-Class in \
         an objstore file): {cause}"
    ))
}

/// Returns the attributes that select the configured storage class.
pub(crate) fn attributes(config: &BucketConfig) -> Attributes {
    let class = Some(config.storage_class.clone()).filter(|class| !class.is_empty());
    class.into_iter().map(|class| (Attribute::StorageClass, class)).collect()
}
