//! The `http_config` section, which all remote providers share.

use std::path::PathBuf;

use serde::Deserialize;

use super::{Translation, reject};
use crate::http::Connector;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Http {
    insecure_skip_verify: bool,
    tls_config: Tls,
    idle_conn_timeout: String,
    response_header_timeout: String,
    tls_handshake_timeout: String,
    expect_continue_timeout: String,
    max_idle_conns: String,
    max_idle_conns_per_host: String,
    max_conns_per_host: String,
    /// Needs no translation, because Varve never requests compressed responses.
    #[serde(rename = "disable_compression")]
    _disable_compression: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Tls {
    ca_file: String,
    cert_file: String,
    key_file: String,
    server_name: String,
    insecure_skip_verify: bool,
}

impl Http {
    pub(super) fn translate(&self, to: &mut Translation) -> Result<(), String> {
        let tls = &self.tls_config;
        let reason = "the certificate must be valid for the host of the endpoint";
        reject("http_config.tls_config.server_name", !tls.server_name.is_empty(), reason)?;
        if tls.cert_file.is_empty() != tls.key_file.is_empty() {
            return Err(
                "config.http_config.tls_config needs both cert_file and key_file".to_owned()
            );
        }
        let path = |text: &str| (!text.is_empty()).then(|| PathBuf::from(text));
        let identity = path(&tls.cert_file).zip(path(&tls.key_file));
        to.connection.connector = Connector { ca_file: path(&tls.ca_file), identity };
        if self.insecure_skip_verify || tls.insecure_skip_verify {
            to.set("allow_invalid_certificates", "true");
        }
        to.ignore(&[
            ("http_config.idle_conn_timeout", &self.idle_conn_timeout, "1m30s"),
            ("http_config.response_header_timeout", &self.response_header_timeout, "2m"),
            ("http_config.tls_handshake_timeout", &self.tls_handshake_timeout, "10s"),
            ("http_config.expect_continue_timeout", &self.expect_continue_timeout, "1s"),
            ("http_config.max_idle_conns", &self.max_idle_conns, "100"),
            ("http_config.max_idle_conns_per_host", &self.max_idle_conns_per_host, "100"),
            ("http_config.max_conns_per_host", &self.max_conns_per_host, "0"),
        ]);
        Ok(())
    }
}
