//! The `config` section of the type `S3`.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;

use super::http::Http;
use super::{Provider, Translation, reject, require, require_host, require_name};

/// The variables that provide the identity of a process whose file has no access key.
const IDENTITY_VARIABLES: &[&str] = &[
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_ROLE_ARN",
    "AWS_ROLE_SESSION_NAME",
    "AWS_ENDPOINT_URL_STS",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
    "AWS_DEFAULT_REGION",
    "AWS_REGION",
];
/// The endpoint that represents the endpoint of the bucket's region.
const GLOBAL_ENDPOINT: &str = "s3.amazonaws.com";
/// Length of an SSE-C key, in bytes.
const CUSTOMER_KEY_LEN: usize = 32;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct S3 {
    bucket: String,
    endpoint: String,
    region: String,
    insecure: bool,
    bucket_lookup_type: String,
    aws_sdk_auth: bool,
    access_key: String,
    secret_key: String,
    session_token: String,
    sts_endpoint: String,
    put_user_metadata: BTreeMap<String, String>,
    sse_config: Encryption,
    http_config: Http,
    signature_version2: bool,
    list_objects_version: String,
    disable_multipart: bool,
    trace: Trace,
    /// Needs no translation, because Varve never switches to a dual-stack endpoint.
    #[serde(rename = "disable_dualstack")]
    _disable_dualstack: bool,
    send_content_md5: String,
    part_size: String,
    max_retries: String,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Trace {
    enable: String,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Encryption {
    r#type: String,
    kms_key_id: String,
    kms_encryption_context: BTreeMap<String, String>,
    encryption_key: String,
}

impl Provider for S3 {
    fn translate(self, to: &mut Translation) -> Result<String, String> {
        require_name("bucket", &self.bucket)?;
        reject("signature_version2", self.signature_version2, "Varve signs with version 4")?;
        let is_other_listing = !matches!(self.list_objects_version.as_str(), "" | "v2");
        reject("list_objects_version", is_other_listing, "Varve requires v2")?;
        reject("disable_multipart", self.disable_multipart, "Varve uploads large files in parts")?;
        for (name, value) in &self.put_user_metadata {
            let is_other = !name.eq_ignore_ascii_case("X-Amz-Storage-Class");
            let reason = "only X-Amz-Storage-Class can be set";
            reject(&format!("put_user_metadata.{name}"), is_other, reason)?;
            to.storage_class.clone_from(value);
        }
        self.translate_endpoint(to)?;
        self.translate_credentials(to)?;
        self.sse_config.translate(to)?;
        self.http_config.translate(to)?;
        to.ignore(&[
            ("trace.enable", &self.trace.enable, "false"),
            ("send_content_md5", &self.send_content_md5, "true"),
            ("part_size", &self.part_size, "67108864"),
            ("max_retries", &self.max_retries, "0"),
        ]);
        Ok(format!("s3://{}", self.bucket))
    }
}

impl S3 {
    fn translate_endpoint(&self, to: &mut Translation) -> Result<(), String> {
        let (bucket, host) = (&self.bucket, self.endpoint.trim_end_matches('/'));
        require_host(host)?;
        let name = host.split(':').next().unwrap_or(host);
        let amazon = name.trim_end_matches(".cn").strip_suffix(".amazonaws.com");
        let amazon = amazon.and_then(|name| name.strip_prefix("s3"));
        let region = if self.region.is_empty() { amazon.map_or("", region) } else { &self.region };
        to.set("aws_region", region);
        let is_virtual = match self.bucket_lookup_type.as_str() {
            // Wildcard certificates do not cover a bucket name with a dot.
            "" | "auto" => {
                (amazon.is_some() || name.ends_with(".aliyuncs.com")) && !bucket.contains('.')
            }
            "virtual-hosted" => true,
            "path" => false,
            _ => {
                return Err("config.bucket_lookup_type must be auto, virtual-hosted or path".into());
            }
        };
        to.set("aws_virtual_hosted_style_request", &is_virtual.to_string());
        if host != GLOBAL_ENDPOINT || self.insecure {
            let scheme = if self.insecure { "http" } else { "https" };
            let subdomain = if is_virtual { format!("{bucket}.") } else { String::new() };
            to.set("aws_endpoint", &format!("{scheme}://{subdomain}{host}"));
        }
        Ok(())
    }

    fn translate_credentials(&self, to: &mut Translation) -> Result<(), String> {
        let keys = [&self.access_key, &self.secret_key, &self.session_token];
        if keys.iter().all(|key| key.is_empty()) {
            to.connection.environment = IDENTITY_VARIABLES;
            to.set("aws_endpoint_url_sts", &self.sts_endpoint);
            return Ok(());
        }
        require("access_key", &self.access_key)?;
        require("secret_key", &self.secret_key)?;
        let reason = "it cannot be combined with access_key";
        reject("aws_sdk_auth", self.aws_sdk_auth, reason)?;
        reject("sts_endpoint", !self.sts_endpoint.is_empty(), reason)?;
        to.set("aws_access_key_id", &self.access_key);
        to.set("aws_secret_access_key", &self.secret_key);
        to.set("aws_session_token", &self.session_token);
        Ok(())
    }
}

/// Returns the region in the part of an Amazon endpoint after `s3`, such as `.dualstack.eu-west-1`
/// or `-eu-west-1`. Returns an empty string if the endpoint has no region.
fn region(endpoint: &str) -> &str {
    let last = endpoint.rsplit('.').next().unwrap_or_default();
    let last = last.trim_start_matches("-fips").trim_start_matches('-');
    if last.matches('-').count() >= 2 { last } else { "" }
}

impl Encryption {
    fn translate(&self, to: &mut Translation) -> Result<(), String> {
        let (kind, has_context) = (self.r#type.as_str(), !self.kms_encryption_context.is_empty());
        reject("sse_config.kms_encryption_context", has_context, "S3's default context is used")?;
        let is_unused = kind != "SSE-KMS" && !self.kms_key_id.is_empty();
        reject("sse_config.kms_key_id", is_unused, "it requires the type SSE-KMS")?;
        let is_unused = kind != "SSE-C" && !self.encryption_key.is_empty();
        reject("sse_config.encryption_key", is_unused, "it requires the type SSE-C")?;
        let algorithm = match kind {
            "" => "",
            "SSE-S3" => "AES256",
            "SSE-KMS" => {
                require("sse_config.kms_key_id", &self.kms_key_id)?;
                to.set("aws_sse_kms_key_id", &self.kms_key_id);
                "aws:kms"
            }
            "SSE-C" => {
                to.set("aws_sse_customer_key_base64", &STANDARD.encode(self.customer_key()?));
                "sse-c"
            }
            _ => return Err("config.sse_config.type must be SSE-S3, SSE-KMS or SSE-C".to_owned()),
        };
        to.set("aws_server_side_encryption", algorithm);
        Ok(())
    }

    fn customer_key(&self) -> Result<Vec<u8>, String> {
        // The message omits the path, which may be the key itself by mistake.
        let expected = format!(
            "config.sse_config.encryption_key must be the path of a file with {CUSTOMER_KEY_LEN} bytes"
        );
        match std::fs::read(&self.encryption_key) {
            Ok(key) if key.len() == CUSTOMER_KEY_LEN => Ok(key),
            Ok(key) => Err(format!("{expected}, but the file has {} bytes", key.len())),
            Err(error) => Err(format!("{expected}: {error}")),
        }
    }
}
