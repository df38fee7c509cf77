//! Human-readable durations and byte sizes.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use serde_json::Value;

use super::document::integer;

/// A duration in Prometheus syntax, such as `90s`, `1h30m` or `15d`. Zero is written as `0`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(with = "String", extend("format" = "duration")))]
pub struct HumanDuration(pub Duration);

/// A size in bytes, written with a unit or as a plain number. A plain number that is too small for a
/// byte count is rejected, because its author meant a larger unit.
///
/// `KB`, `MB`, `GB` and `TB` are powers of 1000. `KiB`, `MiB`, `GiB` and `TiB` are powers of 1024.
/// As in Kubernetes quantities, the `B` may be omitted: `2Gi`, `500M`, `64k`. A number with a
/// unit may have a fraction, as in `1.5Gi`, and is rounded up to whole bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(with = "String", extend("format" = "size")))]
pub struct ByteSize(pub u64);

/// Duration units and their lengths in milliseconds, longest first.
const TIME_UNITS: [(&str, u64); 7] = [
    ("y", 365 * 86_400_000),
    ("w", 7 * 86_400_000),
    ("d", 86_400_000),
    ("h", 3_600_000),
    ("m", 60_000),
    ("s", 1_000),
    ("ms", 1),
];

/// Size suffixes and their multipliers. `B` comes last because other suffixes end with it.
const SIZE_UNITS: [(&str, u64); 17] = [
    ("TiB", 1 << 40),
    ("TB", 1_000_000_000_000),
    ("GiB", 1 << 30),
    ("GB", 1_000_000_000),
    ("MiB", 1 << 20),
    ("MB", 1_000_000),
    ("KiB", 1 << 10),
    ("KB", 1_000),
    ("Ti", 1 << 40),
    ("T", 1_000_000_000_000),
    ("Gi", 1 << 30),
    ("G", 1_000_000_000),
    ("Mi", 1 << 20),
    ("M", 1_000_000),
    ("Ki", 1 << 10),
    ("k", 1_000),
    ("B", 1),
];

/// Smallest size that is accepted without a unit, in bytes.
const MIN_PLAIN_SIZE: u64 = 32 << 10;
/// Replaces [`MIN_PLAIN_SIZE`] for the size of one message or page.
const MIN_PLAIN_MESSAGE_SIZE: u64 = 1_000;
/// Replaces [`MIN_PLAIN_SIZE`] for the size of a bucket. It exceeds every date, such as 20270108.
const MIN_PLAIN_BUCKET_SIZE: u64 = 100_000_000;

impl HumanDuration {
    /// Creates a duration from whole seconds.
    pub const fn from_secs(secs: u64) -> Self {
        Self(Duration::from_secs(secs))
    }

    /// Creates a duration from whole milliseconds.
    pub const fn from_millis(millis: u64) -> Self {
        Self(Duration::from_millis(millis))
    }

    /// Returns the duration in milliseconds, saturating at `i64::MAX`.
    pub fn as_ms(self) -> i64 {
        i64::try_from(self.0.as_millis()).unwrap_or(i64::MAX)
    }
}

impl std::str::FromStr for HumanDuration {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let fail =
            || format!("invalid duration {text:?}: expected a value such as 90s, 1h30m or 15d");
        if text == "0" {
            return Ok(Self::default());
        }
        let (mut rest, mut total, mut previous_unit) = (text, 0u64, TIME_UNITS.len());
        while !rest.is_empty() {
            let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
            let (number, tail) = rest.split_at(digits);
            let letters = tail.bytes().take_while(u8::is_ascii_alphabetic).count();
            let (unit, tail) = tail.split_at(letters);
            let at = TIME_UNITS.iter().position(|(u, _)| *u == unit).ok_or_else(fail)?;
            // Each unit may appear once, and longer units must come first.
            if previous_unit != TIME_UNITS.len() && at <= previous_unit {
                return Err(fail());
            }
            let number: u64 = number.parse().map_err(|_| fail())?;
            let part = number.checked_mul(TIME_UNITS[at].1).ok_or_else(fail)?;
            total = total.checked_add(part).ok_or_else(fail)?;
            (rest, previous_unit) = (tail, at);
        }
        if text.is_empty() { Err(fail()) } else { Ok(Self(Duration::from_millis(total))) }
    }
}

impl fmt::Display for HumanDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rest = u64::try_from(self.0.as_millis()).unwrap_or(u64::MAX);
        if rest == 0 {
            return f.write_str("0");
        }
        for (unit, ms) in TIME_UNITS {
            // Like Prometheus, use years and weeks only without a remainder: 90d, not 12w6d.
            let is_allowed = !matches!(unit, "y" | "w") || rest.is_multiple_of(ms);
            if rest >= ms && is_allowed {
                write!(f, "{}{unit}", rest / ms)?;
                rest %= ms;
            }
        }
        Ok(())
    }
}

impl ByteSize {
    /// Returns the number of bytes, saturating at `usize::MAX`.
    pub fn as_usize(self) -> usize {
        usize::try_from(self.0).unwrap_or(usize::MAX)
    }

    /// Deserializes the size of one message or page, for which a few kilobytes are plausible.
    ///
    /// # Errors
    /// Fails if the size is invalid or lacks its unit.
    pub fn of_message<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        parse(deserializer, |text| Self::parse(text, MIN_PLAIN_MESSAGE_SIZE))
    }

    /// Deserializes an optional size like [`Self::of_message`].
    ///
    /// # Errors
    /// Fails if the size is invalid or lacks its unit.
    pub fn of_optional_message<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Self>, D::Error> {
        #[derive(Deserialize)]
        struct MessageSize(#[serde(deserialize_with = "ByteSize::of_message")] ByteSize);
        Ok(Option::<MessageSize>::deserialize(deserializer)?.map(|size| size.0))
    }

    /// Deserializes the size of a bucket, for which a few megabytes are implausible.
    ///
    /// # Errors
    /// Fails if the size is invalid or lacks its unit.
    pub fn of_bucket<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        parse(deserializer, |text| Self::parse(text, MIN_PLAIN_BUCKET_SIZE))
    }

    /// Parses a size. A number without a unit must be 0 or at least `min_plain`.
    fn parse(text: &str, min_plain: u64) -> Result<Self, String> {
        let unit =
            SIZE_UNITS.iter().find_map(|(unit, scale)| Some((text.strip_suffix(unit)?, *scale)));
        let (number, scale) = unit.unwrap_or((text, 1));
        match scaled(number.trim(), scale) {
            None => Err(format!(
                "invalid size {text:?}: expected a value such as 1048576, 64MiB, 1.5Gi or 2GB"
            )),
            Some(bytes) if unit.is_none() && (1..min_plain).contains(&bytes) => Err(format!(
                "invalid size {text:?}: the unit is missing; append a unit such as MiB or GiB, or \
                 B for bytes"
            )),
            Some(bytes) => Ok(Self(bytes)),
        }
    }
}

impl std::str::FromStr for ByteSize {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::parse(text, MIN_PLAIN_SIZE)
    }
}

/// Multiplies a decimal number by `scale` and rounds up. Returns `None` if the number is malformed,
/// if it is a fraction of single bytes, or if the product overflows.
fn scaled(number: &str, scale: u64) -> Option<u64> {
    let Some((whole, fraction)) = number.split_once('.') else {
        return number.parse::<u64>().ok()?.checked_mul(scale);
    };
    if scale == 1 || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let divisor = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    let part = fraction.parse::<u128>().ok()?.checked_mul(u128::from(scale))?.div_ceil(divisor);
    whole.parse::<u64>().ok()?.checked_mul(scale)?.checked_add(u64::try_from(part).ok()?)
}

impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let divides = |(_, scale): &&(&str, u64)| self.0 >= *scale && self.0.is_multiple_of(*scale);
        match SIZE_UNITS.iter().filter(|(u, _)| u.ends_with("iB")).find(divides) {
            Some((unit, scale)) => write!(f, "{}{unit}", self.0 / scale),
            None if self.0 == 0 => f.write_str("0"),
            None => write!(f, "{}B", self.0),
        }
    }
}

/// Deserializes a value by parsing its text. A whole number may use any YAML notation.
fn parse<'de, D: Deserializer<'de>, T>(
    deserializer: D,
    from_text: fn(&str) -> Result<T, String>,
) -> Result<T, D::Error> {
    let text = match Value::deserialize(deserializer)? {
        Value::String(text) => integer(&text).map_or(text, |number| number.to_string()),
        other => other.to_string(),
    };
    from_text(&text).map_err(de::Error::custom)
}

impl<'de> Deserialize<'de> for HumanDuration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        parse(deserializer, str::parse)
    }
}

impl<'de> Deserialize<'de> for ByteSize {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        parse(deserializer, str::parse)
    }
}

impl Serialize for HumanDuration {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl Serialize for ByteSize {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_parse_and_format() {
        for (text, ms) in [("0", 0), ("90s", 90_000), ("1h30m", 5_400_000), ("15d", 1_296_000_000)]
        {
            assert_eq!(text.parse::<HumanDuration>().map(HumanDuration::as_ms), Ok(ms), "{text}");
        }
        assert_eq!("90s".parse::<HumanDuration>().map(|d| d.to_string()), Ok("1m30s".into()));
        for text in ["90d", "2w", "1y", "400d", "7d1h"] {
            assert_eq!(text.parse::<HumanDuration>().map(|d| d.to_string()), Ok(text.into()));
        }
        for text in ["", "5", "m", "5x", "1m1h", "1m1m", "-1s", "99999999999999y"] {
            assert!(text.parse::<HumanDuration>().is_err(), "{text:?} was accepted");
        }
    }

    #[test]
    fn sizes_accept_kubernetes_quantities() {
        for (text, bytes) in [("2Gi", 2 << 30), ("64Ki", 64 << 10), ("500M", 500_000_000)] {
            assert_eq!(text.parse::<ByteSize>(), Ok(ByteSize(bytes)), "{text}");
        }
        assert!("500m".parse::<ByteSize>().is_err(), "Kubernetes reads 500m as half a byte");
    }

    #[test]
    fn fractional_sizes_are_rounded_up_to_whole_bytes() {
        let cases =
            [("1.5Gi", 1536 << 20), ("2.05GB", 2_050_000_000), ("0.1Ki", 103), ("0.0001k", 1)];
        for (yaml, bytes) in cases {
            assert_eq!(crate::config::parse::<ByteSize>(yaml).expect(yaml), ByteSize(bytes));
        }
    }

    #[test]
    fn invalid_yaml_values_report_the_expected_format() {
        for yaml in ["-1", "1.5", "true", "[1]"] {
            let error = crate::config::parse::<ByteSize>(yaml).expect_err(yaml).to_string();
            assert!(error.contains("expected a value such as"), "{error}");
        }
    }

    #[test]
    fn only_implausible_byte_counts_need_a_unit() {
        #[derive(Debug, Default, Deserialize)]
        #[serde(default)]
        struct Sizes {
            #[serde(deserialize_with = "ByteSize::of_optional_message")]
            request: Option<ByteSize>,
            cache: ByteSize,
            #[serde(deserialize_with = "ByteSize::of_bucket")]
            bucket: ByteSize,
        }
        for (key, too_small, plausible) in
            [("request", 512, 4096), ("cache", 16_384, 65_536), ("bucket", 2_000_000, 1 << 30)]
        {
            let parse = |value: &str| {
                let sizes = crate::config::parse::<Sizes>(&format!("{key}: {value}"));
                sizes.map(|s| s.request.unwrap_or_default().0 + s.cache.0 + s.bucket.0)
            };
            for text in ["1", "500", "'500'", "5e+02", "500.0", &too_small.to_string()] {
                let error = parse(text).expect_err(text).0;
                assert!(error.contains("the unit is missing"), "{key}: {text}: {error}");
            }
            for (text, bytes) in [("0", 0), ("500B", 500), (&plausible.to_string(), plausible)] {
                assert_eq!(parse(text), Ok(bytes), "{key}: {text}");
            }
            assert_eq!(parse(&ByteSize(too_small + 1).to_string()), Ok(too_small + 1));
        }
    }

    #[test]
    fn sizes_parse_and_format() {
        for (text, bytes) in [("0", 0), ("100B", 100), ("64MiB", 64 << 20), ("2GB", 2_000_000_000)]
        {
            assert_eq!(text.parse::<ByteSize>().map(|s| s.0), Ok(bytes), "{text}");
        }
        assert_eq!(ByteSize(64 << 20).to_string(), "64MiB");
        for text in ["", "x", "1.5B", "1.Gi", "1.+5Gi", "1.5.5Gi", "-1", "99999999999TiB"] {
            assert!(text.parse::<ByteSize>().is_err(), "{text:?} was accepted");
        }
    }
}
