//! Fuzz checks for the Pushgateway protocol: the path and both body formats.
//!
//! Printing a parsed group or family and parsing it again must produce the same result.

use std::collections::BTreeMap;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use prost::Message;
use varve_model::{Labels, METRIC_NAME, RequestMemory};
use varve_push::{Family, group, parse_protobuf, parse_text};
use varve_wire::prompb::client::{
    Bucket, Gauge, Histogram, LabelPair, Metric, MetricFamily, MetricType, Quantile, Summary,
};

use crate::seed::{Seeds, with_selector};

pub(crate) const KEYWORDS: &str = r#"
    # TYPE HELP counter gauge untyped histogram gaugehistogram summary _bucket _count _sum
    le="1" quantile="1" __name__ +Inf -Inf NaN 1e-7 \n \" \\ job/ @base64/ %2F %ff
"#;

const TEXT: u8 = 0;
const PROTOBUF: u8 = 1;
const PATH: u8 = 2;

pub(crate) fn seeds() -> Seeds {
    let family = |kind: MetricType, metric: Metric| {
        let label = vec![LabelPair { name: Some("a".into()), value: Some("b".into()) }];
        let family = MetricFamily {
            name: Some("m".into()),
            r#type: Some(kind.into()),
            metric: vec![Metric { label, ..metric }],
            ..MetricFamily::default()
        };
        with_selector(PROTOBUF, family.encode_length_delimited_to_vec())
    };
    let gauge = Some(Gauge { value: Some(1.5) });
    let bucket = Bucket { cumulative_count: Some(2), upper_bound: Some(1.0), ..Bucket::default() };
    let histogram = Some(Histogram { bucket: vec![bucket], ..Histogram::default() });
    let quantile = vec![Quantile { quantile: Some(0.5), value: Some(3.0) }];
    let summary = Some(Summary { quantile, ..Summary::default() });
    vec![
        with_selector(TEXT, "# HELP a A.\n# TYPE a counter\na{b=\"c\\n\",} 1\n{\"d.e\"} NaN\n"),
        with_selector(TEXT, "# TYPE h histogram\nh_bucket{le=\"0.5\"} 1\nh_count 2\nh_sum 3\n"),
        with_selector(TEXT, "# TYPE s summary\ns{quantile=\"0.9\"} 1\ns_count 2\n"),
        family(MetricType::Gauge, Metric { gauge, ..Metric::default() }),
        family(MetricType::Histogram, Metric { histogram, ..Metric::default() }),
        family(MetricType::Summary, Metric { summary, ..Metric::default() }),
        with_selector(PATH, "job/a%20b/path@base64/L3RtcA/empty@base64/="),
    ]
}

/// Parses a part of a push. The first input byte selects the text format, the protobuf format or
/// the path.
pub(crate) fn request(bytes: &[u8]) {
    let [selector, input @ ..] = bytes else { return };
    match selector % 3 {
        TEXT => check_families(&parse_text(input, &RequestMemory::default()).unwrap_or_default()),
        PROTOBUF => {
            check_families(&parse_protobuf(input, &RequestMemory::default()).unwrap_or_default());
        }
        _ => group(&String::from_utf8_lossy(input)).iter().for_each(check_group),
    }
}

fn check_families(families: &[Family]) {
    assert!(families.is_sorted_by(|a, b| a.name < b.name));
    for Family { name, series } in families {
        assert!(!name.is_empty() && !series.is_empty());
        assert!(series.iter().all(|(labels, _)| labels.metric_name().starts_with(name)));
        // Without a `TYPE` comment, each metric name becomes a family of its own.
        let text: String = series.iter().map(|(labels, value)| line(labels, *value)).collect();
        let parsed = parse_text(text.as_bytes(), &RequestMemory::default())
            .expect("the printed family parses");
        let mut parsed: Vec<_> = parsed.into_iter().flat_map(|family| family.series).collect();
        parsed.sort_by(|a, b| a.0.cmp(&b.0));
        assert_eq!(parsed.len(), series.len());
        for (a, b) in parsed.iter().zip(series) {
            assert!(a.0 == b.0 && (a.1 == b.1 || a.1.is_nan() && b.1.is_nan()), "{a:?} != {b:?}");
        }
    }
}

/// Prints a sample in the text format.
fn line(labels: &Labels, value: f64) -> String {
    let quote = |text: &str| {
        format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n"))
    };
    let pairs = labels.iter().filter(|(name, _)| *name != METRIC_NAME);
    let pairs: String =
        pairs.map(|(name, value)| format!("{}={},", quote(name), quote(value))).collect();
    format!("{}{{{pairs}}} {value}\n", quote(labels.metric_name()))
}

fn check_group(labels: &BTreeMap<String, String>) {
    assert!(!labels["job"].is_empty());
    assert!(labels.keys().all(|name| !name.is_empty() && !name.starts_with("__")));
    let encode = |text: &str| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
    let segments = labels.iter().map(|(name, value)| match value.is_empty() {
        true => format!("{}@base64/=/", encode(name)),
        false => format!("{}/{}/", encode(name), encode(value)),
    });
    assert_eq!(group(&segments.collect::<String>()).as_ref(), Ok(labels));
}
