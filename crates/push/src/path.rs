//! Grouping labels in a URL path such as `/job/backup/instance/db-1`.

use std::collections::BTreeMap;

use base64::Engine;
use base64::alphabet::URL_SAFE;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use percent_encoding::percent_decode_str;

const BASE64: GeneralPurpose = GeneralPurpose::new(
    &URL_SAFE,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

/// Parses the grouping labels from the part of a path after `/metrics/`.
///
/// # Errors
/// Fails if a name has no value, a name or a value is invalid, or the `job` label is
/// missing.
pub fn group(path: &str) -> Result<BTreeMap<String, String>, String> {
    let parts: Vec<&str> = path.trim_matches('/').split('/').collect();
    let (pairs, []) = parts.as_chunks::<2>() else {
        return Err(format!("odd number of components in label string {path:?}"));
    };
    let mut labels = BTreeMap::new();
    for [name, value] in pairs {
        let decode = |text: &str| match percent_decode_str(text).decode_utf8() {
            Ok(decoded) => Ok(decoded.into_owned()),
            Err(_) => Err(format!("invalid UTF-8 in path segment {text:?}")),
        };
        let (name, value) = match name.strip_suffix("@base64") {
            None => (decode(name)?, decode(value)?),
            Some(name) => {
                // A lone `=` encodes the empty string, because a path segment cannot be empty.
                let bytes = BASE64.decode(decode(value)?.trim_end_matches('='));
                let text = bytes.ok().and_then(|bytes| String::from_utf8(bytes).ok());
                let text = text
                    .ok_or_else(|| format!("invalid base64 encoding for label {name}={value:?}"))?;
                (decode(name)?, text)
            }
        };
        if name.starts_with("__") || name.is_empty() {
            return Err(format!("improper label name {name:?}"));
        }
        // As in Pushgateway, the first `job` label and the last of any other label take effect.
        if name != "job" || !labels.contains_key("job") {
            labels.insert(name, value);
        }
    }
    match labels.get("job") {
        Some(job) if !job.is_empty() => Ok(labels),
        _ => Err("job name is required".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_is_parsed_into_grouping_labels() {
        let parse = |path: &str| {
            group(path).map(|labels| {
                let pairs = labels.iter().map(|(name, value)| format!("{name}={value}"));
                pairs.collect::<Vec<_>>().join(",")
            })
        };
        assert_eq!(parse("job/backup").as_deref(), Ok("job=backup"));
        assert_eq!(parse("job/a%20b/instance/x%2Fy/").as_deref(), Ok("instance=x/y,job=a b"));
        assert_eq!(
            parse("job@base64/ZGlyL3g=/path@base64/L3Zhci90bXA").as_deref(),
            Ok("job=dir/x,path=/var/tmp")
        );
        assert_eq!(parse("job/a/empty@base64/=").as_deref(), Ok("empty=,job=a"));
        assert_eq!(parse("job/a/x/1/job/b/x/2").as_deref(), Ok("job=a,x=2"));
        assert!(group("job/gr%F6%DFe").is_err(), "Latin-1 values would share one group");
        for bad in ["job", "job@base64/=", "instance/a", "job/a/b", "job@base64/!", "job/a/__x/y"] {
            assert!(group(bad).is_err(), "{bad}");
        }
    }
}
