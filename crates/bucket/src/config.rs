//! Bucket client settings: timeouts, retries and provider options.
//!
//! Credentials are read from the same environment variables as each provider's own tools (`AWS_*`,
//! `AZURE_*`, `GOOGLE_*`). Entries in `options` override individual variables.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use varve_runtime::config::{ByteSize, HumanDuration};

use crate::Connection;

/// Settings for the object storage client.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct BucketConfig {
    /// Provider options, using the key names of the `object_store` crate, for example
    /// `aws_endpoint`, `aws_region`, `aws_access_key_id`, `allow_http`,
    /// `azure_storage_account_name`, `azure_storage_use_emulator`, `google_service_account_key` or
    /// `google_base_url`. An unknown key is an error. Values are treated as secrets and are never
    /// displayed.
    #[cfg_attr(feature = "schema", schemars(extend("x-basic" = true)))]
    pub options: BTreeMap<String, String>,
    /// Timeout for one attempt of a request, after which the request is retried. An upload gets one
    /// extra second for every 256 KiB. The timeout is at least 1s.
    pub timeout: HumanDuration,
    /// Timeout for the response to a read to begin, after which the read is retried. It doubles
    /// with each retry and grows if the bucket is slow. The last attempt uses `timeout`.
    pub first_byte_timeout: HumanDuration,
    /// Maximum number of hedged requests, as a percentage of all reads. A read that takes twice as
    /// long as usual is sent again, and the first response is used. 0 disables hedging.
    pub max_hedged_percent: u32,
    /// Maximum number of retries after a transient failure. 0 disables retries.
    pub max_retries: u32,
    /// Delay before the first retry. The delay doubles with each retry up to `max_backoff`, and is
    /// randomly reduced by up to half.
    pub min_backoff: HumanDuration,
    /// Maximum delay between two attempts.
    pub max_backoff: HumanDuration,
    /// Part size of multipart uploads, which are used for files larger than this. A larger value
    /// needs fewer requests but more memory per upload. Values below 5MiB are treated as 5MiB.
    pub part_size: ByteSize,
    /// S3 storage class of block files, such as `INTELLIGENT_TIERING` or `STANDARD_IA`. `GLACIER`
    /// and `DEEP_ARCHIVE` are rejected, because their objects cannot be read. If empty, the
    /// bucket's default class is used.
    pub storage_class: String,
    /// Allows a store that lacks create-if-absent, such as Garage. Only one server may then use
    /// the bucket. A second server and tools that write are refused.
    pub single_writer: bool,
    /// The endpoint and credentials, if they come from an objstore file.
    #[serde(skip)]
    pub connection: Option<Connection>,
    /// The URL of Varve's bucket, if a second bucket inherits these settings from it.
    #[serde(skip)]
    pub inherited_from: Option<String>,
}

impl Default for BucketConfig {
    fn default() -> Self {
        Self {
            options: BTreeMap::new(),
            timeout: HumanDuration::from_secs(30),
            first_byte_timeout: HumanDuration::from_secs(2),
            max_hedged_percent: 5,
            max_retries: 6,
            min_backoff: HumanDuration::from_millis(100),
            max_backoff: HumanDuration::from_secs(5),
            part_size: ByteSize(16 << 20),
            storage_class: String::new(),
            single_writer: false,
            connection: None,
            inherited_from: None,
        }
    }
}

impl BucketConfig {
    /// Returns the timeout for one attempt that transfers `bytes` bytes.
    pub(crate) fn timeout(&self, bytes: u64) -> Duration {
        self.timeout.0.max(Duration::from_secs(1)) + Duration::from_secs(bytes >> 18)
    }
}

impl std::fmt::Debug for BucketConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BucketConfig")
            .field("options", &self.options.keys().collect::<Vec<_>>())
            .field("timeout", &self.timeout)
            .field("first_byte_timeout", &self.first_byte_timeout)
            .field("max_hedged_percent", &self.max_hedged_percent)
            .field("max_retries", &self.max_retries)
            .field("min_backoff", &self.min_backoff)
            .field("max_backoff", &self.max_backoff)
            .field("part_size", &self.part_size)
            .field("storage_class", &self.storage_class)
            .field("single_writer", &self.single_writer)
            .field("connection", &self.connection)
            .field("inherited_from", &self.inherited_from)
            .finish()
    }
}
