//! Reads and validates the `OTEL_*` environment variables.
//!
//! The OpenTelemetry crates read most of these variables themselves, but silently ignore invalid
//! values. Unknown names are ignored, because Kubernetes defines variables such as
//! `OTEL_COLLECTOR_PORT` for a Service named `otel-collector`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use http::{HeaderName, HeaderValue};
use reqwest::Url;
use varve_runtime::Files;
use varve_runtime::config::environment;
use varve_tls::ClientTls;

/// Default capacity of the export queue, in spans. The SDK's default of 2,048 is less than the
/// number of bucket requests of one long query.
const DEFAULT_QUEUE_SIZE: u32 = 8192;
/// Maximum capacity of the export queue, which is allocated at startup.
const MAX_QUEUE_SIZE: u32 = 1 << 18;
const DEFAULT_REQUEST_TIMEOUT_MS: u32 = 10_000;
const DEFAULT_EXPORT_TIMEOUT_MS: u32 = 30_000;
const SAMPLERS: [&str; 6] = [
    "always_on",
    "always_off",
    "traceidratio",
    "parentbased_always_on",
    "parentbased_always_off",
    "parentbased_traceidratio",
];
/// Standard variables that would affect traces, but are not implemented.
const UNSUPPORTED: [&str; 5] = [
    "OTEL_ATTRIBUTE_COUNT_LIMIT",
    "OTEL_ATTRIBUTE_VALUE_LENGTH_LIMIT",
    "OTEL_CONFIG_FILE",
    "OTEL_EXPERIMENTAL_CONFIG_FILE",
    "OTEL_SPAN_ATTRIBUTE_VALUE_LENGTH_LIMIT",
];

/// The settings of the trace export.
#[derive(Clone)]
pub struct ExportSettings {
    pub(super) is_grpc: bool,
    /// The URL to which spans are sent, including the path.
    pub(super) endpoint: Url,
    /// Whether requests carry configured headers, which the exporter reads itself.
    pub(super) has_headers: bool,
    pub(super) request_timeout: Duration,
    /// Timeout for one batch, including its retries.
    pub(super) export_timeout: Duration,
    pub(super) queue_size: usize,
    pub(super) service_name: Option<String>,
    ca_file: Option<PathBuf>,
    /// The client certificate and its key.
    identity: Option<(PathBuf, PathBuf)>,
}

impl ExportSettings {
    /// Reads the settings from the environment. Returns `None` if tracing is disabled.
    ///
    /// # Errors
    /// Fails, naming the variable, if a value is invalid or unsupported, or if a certificate cannot
    /// be loaded.
    pub fn from_environment() -> Result<Option<Self>, String> {
        let settings = Self::parse(&Variables(environment("OTEL_").into_iter().collect()))?;
        if let Some(settings) = &settings {
            settings.read_tls(&mut Files::default())?;
        }
        Ok(settings)
    }

    fn parse(variables: &Variables) -> Result<Option<Self>, String> {
        let is_disabled = variables.get("OTEL_SDK_DISABLED").is_true()?;
        let exporter = variables.get("OTEL_TRACES_EXPORTER");
        if is_disabled
            || exporter.one_of(&["otlp", "none"])? == Some("none")
            || exporter.value.or(variables.otlp("ENDPOINT").value).is_none()
        {
            return Ok(None);
        }
        variables.check_sdk_settings()?;
        let is_grpc =
            variables.otlp("PROTOCOL").one_of(&["http/protobuf", "grpc"])? == Some("grpc");
        let path = |name| variables.otlp(name).value.map(PathBuf::from);
        let identity = match (path("CLIENT_CERTIFICATE"), path("CLIENT_KEY")) {
            (Some(certificate), Some(key)) => Some((certificate, key)),
            (None, None) => None,
            _ => {
                return Err("OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE and \
                            OTEL_EXPORTER_OTLP_CLIENT_KEY must be set together"
                    .to_owned());
            }
        };
        let duration = |variable: Variable<'_>, default: u32| {
            variable.milliseconds().map(|ms| Duration::from_millis(ms.unwrap_or(default).into()))
        };
        let queue_size = variables.get("OTEL_BSP_MAX_QUEUE_SIZE").number(MAX_QUEUE_SIZE)?;
        Ok(Some(Self {
            is_grpc,
            endpoint: variables.endpoint(is_grpc)?,
            has_headers: variables.otlp("HEADERS").value.is_some(),
            request_timeout: duration(variables.otlp("TIMEOUT"), DEFAULT_REQUEST_TIMEOUT_MS)?,
            export_timeout: duration(
                variables.get("OTEL_BSP_EXPORT_TIMEOUT"),
                DEFAULT_EXPORT_TIMEOUT_MS,
            )?,
            queue_size: queue_size.unwrap_or(DEFAULT_QUEUE_SIZE) as usize,
            service_name: variables.get("OTEL_SERVICE_NAME").value.map(str::to_owned),
            ca_file: path("CERTIFICATE"),
            identity,
        }))
    }

    pub(super) fn read_tls(&self, files: &mut Files) -> Result<ClientTls, String> {
        let identity = self.identity.as_ref().map(|(cert, key)| (cert.as_path(), key.as_path()));
        ClientTls::read(files, self.ca_file.as_deref(), identity).map_err(|error| {
            format!("failed to load the certificates for the trace export: {error}")
        })
    }
}

/// The non-empty `OTEL_*` variables.
struct Variables(BTreeMap<String, String>);

impl Variables {
    fn get(&self, name: &str) -> Variable<'_> {
        Variable { name: name.to_owned(), value: self.0.get(name).map(String::as_str) }
    }

    /// Returns an exporter variable. Its variant for traces takes precedence.
    fn otlp(&self, suffix: &str) -> Variable<'_> {
        let for_traces = self.get(&format!("OTEL_EXPORTER_OTLP_TRACES_{suffix}"));
        match for_traces.value {
            Some(_) => for_traces,
            None => self.get(&format!("OTEL_EXPORTER_OTLP_{suffix}")),
        }
    }

    fn endpoint(&self, is_grpc: bool) -> Result<Url, String> {
        let variable = self.otlp("ENDPOINT");
        let is_insecure = self.otlp("INSECURE").is_true()?;
        let default = if is_grpc { "http://localhost:4317" } else { "http://localhost:4318" };
        let text = match variable.value.unwrap_or(default) {
            text if is_grpc && !text.contains("://") => {
                format!("{}://{text}", if is_insecure { "http" } else { "https" })
            }
            text if is_grpc || variable.name.contains("_TRACES_") => text.to_owned(),
            text => format!("{}/v1/traces", text.trim_end_matches('/')),
        };
        let url = Url::parse(&text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        // The value is not shown, because it may contain a password.
        url.filter(|url| url.username().is_empty() && url.password().is_none()).ok_or_else(|| {
            format!("invalid {}: expected an http or https URL without credentials", variable.name)
        })
    }

    /// Validates the variables that only the OpenTelemetry crates apply.
    fn check_sdk_settings(&self) -> Result<(), String> {
        if let Some(name) = UNSUPPORTED.into_iter().find(|name| self.0.contains_key(*name)) {
            return Err(format!("{name} is not supported"));
        }
        self.otlp("COMPRESSION").one_of(&["gzip", "none"])?;
        self.otlp("HEADERS").check_pairs(|name, value| {
            HeaderName::try_from(name).is_ok() && HeaderValue::try_from(value).is_ok()
        })?;
        self.get("OTEL_RESOURCE_ATTRIBUTES").check_pairs(|name, _| !name.is_empty())?;
        for name in ["OTEL_BSP_MAX_EXPORT_BATCH_SIZE", "OTEL_SPAN_ATTRIBUTE_COUNT_LIMIT"] {
            self.get(name).number(u32::MAX)?;
        }
        self.get("OTEL_BSP_SCHEDULE_DELAY").milliseconds()?;
        let sampler = self.get("OTEL_TRACES_SAMPLER").one_of(&SAMPLERS)?;
        let ratio = self.get("OTEL_TRACES_SAMPLER_ARG");
        if let Some(text) = ratio.value {
            if !text.parse().is_ok_and(|ratio: f64| (0.0..=1.0).contains(&ratio)) {
                return Err(ratio.invalid("a number from 0 to 1"));
            }
            if sampler.is_none() {
                return Err("OTEL_TRACES_SAMPLER_ARG has no effect without OTEL_TRACES_SAMPLER, \
                            such as parentbased_traceidratio"
                    .to_owned());
            }
        }
        // `baggage` is accepted, because it is part of the standard default.
        let propagators = self.get("OTEL_PROPAGATORS");
        let names = propagators.value.unwrap_or("tracecontext").split(',').map(str::trim);
        match names.filter(|name| *name != "baggage").eq(["tracecontext"]) {
            true => Ok(()),
            false => Err(propagators.invalid("tracecontext")),
        }
    }
}

/// One variable, which may be unset.
struct Variable<'a> {
    name: String,
    value: Option<&'a str>,
}

impl<'a> Variable<'a> {
    fn invalid(&self, expected: &str) -> String {
        format!("invalid {} {:?}: expected {expected}", self.name, self.value.unwrap_or_default())
    }

    fn one_of(&self, supported: &[&str]) -> Result<Option<&'a str>, String> {
        match self.value {
            Some(value) if !supported.contains(&value) => {
                Err(self.invalid(&supported.join(" or ")))
            }
            value => Ok(value),
        }
    }

    fn is_true(&self) -> Result<bool, String> {
        let value = self.value.unwrap_or("false").to_lowercase();
        value.parse().map_err(|_| self.invalid("true or false"))
    }

    fn milliseconds(&self) -> Result<Option<u32>, String> {
        self.number(u32::MAX).map_err(|_| self.invalid("a positive whole number of milliseconds"))
    }

    fn number(&self, max: u32) -> Result<Option<u32>, String> {
        let parse = |text: &str| {
            let number = text.parse::<u32>().ok().filter(|number| (1..=max).contains(number));
            number.ok_or_else(|| self.invalid(&format!("a whole number from 1 to {max}")))
        };
        self.value.map(parse).transpose()
    }

    /// Validates a list of `name=value` pairs. The error omits the list, which may contain secrets.
    fn check_pairs(&self, is_valid: impl Fn(&str, &str) -> bool) -> Result<(), String> {
        let is_valid_pair = |pair: &str| {
            pair.split_once('=').is_some_and(|(name, value)| is_valid(name.trim(), value.trim()))
        };
        match self.value.unwrap_or_default().split_terminator(',').all(is_valid_pair) {
            true => Ok(()),
            false => {
                Err(format!("invalid {}: expected a comma-separated list of name=value", self.name))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses space-separated assignments, whose names lack the prefix `OTEL_`.
    fn parse(assignments: &str) -> Result<Option<String>, String> {
        let pairs = assignments.split(' ').filter_map(|pair| pair.split_once('='));
        let pairs = pairs.map(|(name, value)| (format!("OTEL_{name}"), value.to_owned()));
        let settings = ExportSettings::parse(&Variables(pairs.collect()))?;
        Ok(settings.map(|settings| settings.endpoint.to_string()))
    }

    #[test]
    fn variables_select_the_endpoint_or_disable_tracing() {
        for (assignments, endpoint) in [
            ("", None),
            ("COLLECTOR_PORT=tcp://10.0.0.1:4317 SERVICE_NAME=a", None),
            ("EXPORTER_OTLP_ENDPOINT=http://a SDK_DISABLED=TRUE", None),
            ("EXPORTER_OTLP_ENDPOINT=http://a TRACES_EXPORTER=none", None),
            ("TRACES_EXPORTER=otlp", Some("http://localhost:4318/v1/traces")),
            (
                "EXPORTER_OTLP_ENDPOINT=https://a/b/ PROPAGATORS=tracecontext,baggage",
                Some("https://a/b/v1/traces"),
            ),
            (
                "EXPORTER_OTLP_ENDPOINT=http://a EXPORTER_OTLP_TRACES_ENDPOINT=http://b/c",
                Some("http://b/c"),
            ),
            ("EXPORTER_OTLP_ENDPOINT=a:4317 EXPORTER_OTLP_PROTOCOL=grpc", Some("https://a:4317/")),
            (
                "EXPORTER_OTLP_ENDPOINT=a:1 EXPORTER_OTLP_PROTOCOL=grpc EXPORTER_OTLP_INSECURE=true",
                Some("http://a:1/"),
            ),
        ] {
            assert_eq!(parse(assignments).unwrap().as_deref(), endpoint, "{assignments}");
        }
    }

    #[test]
    fn invalid_durations_name_their_unit() {
        for name in ["EXPORTER_OTLP_TIMEOUT", "BSP_EXPORT_TIMEOUT", "BSP_SCHEDULE_DELAY"] {
            let error = parse(&format!("TRACES_EXPORTER=otlp {name}=10s")).unwrap_err();
            assert!(error.ends_with("number of milliseconds"), "{error}");
        }
    }

    #[test]
    fn unsupported_values_are_rejected_without_revealing_secrets() {
        for assignment in [
            "TRACES_EXPORTER=zipkin",
            "SDK_DISABLED=yes",
            "CONFIG_FILE=otel.yaml",
            "EXPORTER_OTLP_ENDPOINT=collector:4318",
            "EXPORTER_OTLP_ENDPOINT=http://user:secret@collector",
            "EXPORTER_OTLP_TRACES_PROTOCOL=http/json",
            "EXPORTER_OTLP_COMPRESSION=zstd",
            "EXPORTER_OTLP_HEADERS=Authorization:secret",
            "EXPORTER_OTLP_TIMEOUT=10s",
            "EXPORTER_OTLP_CLIENT_KEY=key.pem",
            "TRACES_SAMPLER=jaeger_remote",
            "TRACES_SAMPLER_ARG=0.1",
            "TRACES_SAMPLER_ARG=10 TRACES_SAMPLER=traceidratio",
            "PROPAGATORS=tracecontext,b3",
            "BSP_SCHEDULE_DELAY=0",
            "BSP_MAX_QUEUE_SIZE=1000000000",
        ] {
            let error = parse(&format!("TRACES_EXPORTER=otlp {assignment}")).unwrap_err();
            let name = assignment.split('=').next().unwrap();
            assert!(error.contains(name) && !error.contains("secret"), "{assignment}: {error}");
        }
    }
}
