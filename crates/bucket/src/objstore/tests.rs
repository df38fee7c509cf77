//! Tests for the translation of Thanos' `objstore.yml`. `tests/system/objstore.rs` uses the
//! translated settings with real servers.

use super::*;

const HTTP_DEFAULTS: &str = "http_config: {idle_conn_timeout: 1m30s, response_header_timeout: 2m,
    insecure_skip_verify: false, tls_handshake_timeout: 10s, expect_continue_timeout: 1s,
    max_idle_conns: 100, max_idle_conns_per_host: 100, max_conns_per_host: 0,
    disable_compression: false, tls_config: {ca_file: '', cert_file: '', key_file: '',
    server_name: '', insecure_skip_verify: false}}";
const S3: &str = "bucket: b, endpoint: 'minio:9000'";
const AZURE: &str = "storage_account: a, container: c";

fn read(provider: &str, fields: &str) -> Result<Settings<Objstore>, String> {
    let text = format!("{{type: {provider}, prefix: /p/q/, config: {{{fields}}}}}");
    translate(&text, &mut Variables::default())
}

/// Returns the provider options as `key=value`, without the prefixes of the keys.
fn options(provider: &str, fields: &str) -> String {
    let options = read(provider, fields).expect(fields).value.connection.options;
    let short = |key: &str| key.replace("aws_", "").replace("azure_", "").replace("storage_", "");
    options.iter().map(|(k, v)| format!("{}={v}", short(k))).collect::<Vec<_>>().join(" ")
}

#[test]
fn files_with_all_default_values_load_without_warnings() {
    let s3 = format!(
        "{S3}, {HTTP_DEFAULTS}, region: '', disable_dualstack: false, aws_sdk_auth: false,
        access_key: '', insecure: false, signature_version2: false, secret_key: '',
        session_token: '', put_user_metadata: {{}}, trace: {{enable: false}},
        list_objects_version: '', bucket_lookup_type: auto, send_content_md5: true,
        disable_multipart: false, part_size: 67108864, sts_endpoint: '', max_retries: 0,
        sse_config: {{type: '', kms_key_id: '', kms_encryption_context: {{}}, encryption_key: ''}}"
    );
    let gcs = format!(
        "bucket: b, {HTTP_DEFAULTS}, service_account: '', use_grpc: false, grpc_conn_pool_size: 0,
        chunk_size_bytes: 0, max_retries: 0"
    );
    let azure = format!(
        "{AZURE}, {HTTP_DEFAULTS}, az_tenant_id: '', client_id: '', client_secret: '',
        storage_account_key: '', storage_connection_string: '', storage_create_container: true,
        endpoint: blob.core.windows.net, user_assigned_id: '', max_retries: 0, msi_resource: '',
        reader_config: {{max_retry_requests: 0}},
        pipeline_config: {{max_tries: 0, try_timeout: 0s, retry_delay: 0s, max_retry_delay: 0s}}"
    );
    for (provider, fields, url) in [
        ("s3", s3.as_str(), "s3://b/p/q"),
        ("GCS", gcs.as_str(), "gs://b/p/q"),
        ("AZURE", azure.as_str(), "az://c/p/q"),
        ("FILESYSTEM", "directory: /data/", "/data/p/q"),
    ] {
        let Settings { value, warnings } = read(provider, fields).expect(provider);
        assert_eq!((value.url(), warnings), (url, Vec::<String>::new()));
    }
}

#[test]
fn changed_tuning_fields_are_reported() {
    let fields = format!("{S3}, part_size: 1, http_config: {{max_idle_conns: 5}}");
    let warnings = read("S3", &fields).expect("valid").warnings.join("\n");
    for field in ["config.part_size is ignored", "config.http_config.max_idle_conns is ignored"] {
        assert!(warnings.contains(field), "{warnings}");
    }
}

#[test]
fn s3_endpoint_determines_region_and_addressing() {
    for (fields, endpoint, region, is_virtual) in [
        ("bucket: b, endpoint: 'minio:9000', insecure: true", "http://minio:9000", "", false),
        ("bucket: b, endpoint: h, bucket_lookup_type: virtual-hosted", "https://b.h", "", true),
        ("bucket: b, endpoint: s3.amazonaws.com, region: eu-west-1", "", "eu-west-1", true),
        (
            "bucket: b, endpoint: s3.dualstack.eu-west-2.amazonaws.com",
            "https://b.s3.dualstack.eu-west-2.amazonaws.com",
            "eu-west-2",
            true,
        ),
        (
            "bucket: a.b, endpoint: s3-us-west-2.amazonaws.com",
            "https://s3-us-west-2.amazonaws.com",
            "us-west-2",
            false,
        ),
    ] {
        let options = read("S3", fields).expect(fields).value.connection.options;
        let get = |key: &str| options.get(key).cloned().unwrap_or_default();
        assert_eq!([get("aws_endpoint"), get("aws_region")], [endpoint, region], "{fields}");
        assert_eq!(get("aws_virtual_hosted_style_request"), is_virtual.to_string(), "{fields}");
    }
}

#[test]
fn credentials_and_encryption_become_provider_options() {
    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&key, [0; 32]).unwrap();
    let sse_c = format!("sse_config: {{type: SSE-C, encryption_key: '{}'}}", key.path().display());
    for (provider, fields, expected) in [
        ("S3", sse_c.as_str(), "server_side_encryption=sse-c sse_customer_key_base64=AAAAAAAA"),
        ("S3", "sse_config: {type: SSE-S3}", "server_side_encryption=AES256"),
        ("S3", "sts_endpoint: 'https://sts'", "endpoint_url_sts=https://sts"),
        ("S3", "http_config: {insecure_skip_verify: true}", "allow_invalid_certificates=true"),
        ("AZURE", "user_assigned_id: u", "client_id=u account_name=a"),
        ("AZURE", "endpoint: blob.example.cn", "endpoint=https://a.blob.example.cn"),
        (
            "AZURE",
            "az_tenant_id: t, client_id: i, client_secret: s",
            "client_id=i client_secret=s account_name=a tenant_id=t",
        ),
        (
            "AZURE",
            "storage_connection_string: 'AccountName=n;AccountKey=k==;EndpointSuffix=x;'",
            "account_key=k== account_name=n endpoint=https://n.blob.x",
        ),
    ] {
        let base = if provider == "S3" { S3 } else { AZURE };
        let options = options(provider, &format!("{base}, {fields}"));
        assert!(options.contains(expected), "{fields}: {options}");
    }
}

#[test]
fn unsupported_fields_are_rejected_by_name_without_secrets() {
    for (provider, fields, expected) in [
        ("SWIFT", "", "type must be S3, GCS, AZURE or FILESYSTEM"),
        ("S3", "secretkey: hush", "did you mean `config.secret_key`"),
        ("S3", "secret_key: hush", "config.access_key must be set"),
        ("S3", "access_key: hush, secret_key: hush, aws_sdk_auth: true", "config.aws_sdk_auth"),
        ("S3", "signature_version2: true", "config.signature_version2 is not supported"),
        ("S3", "list_objects_version: v1", "config.list_objects_version is not supported"),
        ("S3", "disable_multipart: true", "config.disable_multipart is not supported"),
        ("S3", "put_user_metadata: {X-Amz-Acl: hush}", "config.put_user_metadata.X-Amz-Acl"),
        ("S3", "sse_config: {kms_encryption_context: {a: hush}}", "kms_encryption_context"),
        ("S3", "sse_config: {kms_key_id: hush}", "requires the type SSE-KMS"),
        ("S3", "sse_config: {type: SSE-C, encryption_key: hush}", "sse_config.encryption_key"),
        ("S3", "http_config: {tls_config: {server_name: a}}", "tls_config.server_name"),
        ("S3", "http_config: {tls_config: {key_file: a}}", "both cert_file and key_file"),
        ("AZURE", "endpoint: 'https://a'", "config.endpoint must be HOST"),
        ("AZURE", "client_secret: hush", "config.az_tenant_id must be set"),
        ("AZURE", "storage_account_key: hush, user_assigned_id: u", "set only one of"),
        ("AZURE", "storage_connection_string: 'AccountName=a;hush=='", "part 2"),
    ] {
        let base = if provider == "S3" { S3 } else { AZURE };
        let error = read(provider, &format!("{base}, {fields}")).expect_err(fields);
        assert!(error.contains(expected) && !error.contains("hush"), "{fields}: {error}");
    }
}

#[test]
fn bucket_name_must_not_be_a_url_or_a_path() {
    for (provider, fields) in [
        ("S3", "bucket: 's3://b', endpoint: a"),
        ("GCS", "bucket: b/c"),
        ("AZURE", "storage_account: a, container: 'az://c'"),
    ] {
        let error = read(provider, fields).expect_err(fields);
        assert!(error.contains("must be a name without a scheme"), "{fields}: {error}");
    }
}
