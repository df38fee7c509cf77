//! Fuzz checks for OTLP requests in both encodings, from the bytes to the converted series.

use prost::Message;
use varve_otlp::messages::ExportRequest;
use varve_otlp::{
    ConvertedRequest, DeltaPolicy, Encoding, Options, Strategy, convert, decode, decoded_size,
};
use varve_wire::prompb::v2;

use crate::seed::{Seeds, with_selector};
use crate::wire::read_v2;

pub(crate) const KEYWORDS: &str = r#"
    null true {} [] "NaN" "Infinity" "-Infinity" "18446744073709551615" 2147483647 -2147483648
    "dataPoints": "data_points": "attributes": "exemplars": "flags":1, "sum": "min": "max":
    "asInt": "asDouble": "as_double": "zeroThreshold": "explicitBounds": "quantileValues":
    "stringValue": "boolValue": "intValue": "doubleValue": "bytesValue": "arrayValue":
    "kvlistValue": "values": "unit": "schemaUrl": "x":{}, "x":[null], \u0061 \" \\
    service.name service.namespace service.instance.id __name__ job instance le quantile replica
    _total _ratio By/s {request} % __
"#;

const RESOURCE: &str = r#"{"attributes":[
{"key":"service.name","value":{"stringValue":"shop"}},
{"key":"host.ids","value":{"arrayValue":{"values":[{"intValue":"1"},{"bytesValue":"AQI="}]}}},
{"key":"_1","value":{"kvlistValue":{"values":[{"key":"a","value":{"boolValue":true}}]}}}]}"#;
const SCOPE: &str = r#"{"name":"library","version":"1"}"#;
/// The fields that all types of data point have.
const POINT: &str = r#""startTimeUnixNano":"1000000","timeUnixNano":"2000000",
"attributes":[{"key":"http.code","value":{"doubleValue":1.5}}]"#;
const EXEMPLARS: &str = r#""exemplars":[{"timeUnixNano":"1500000","asDouble":0.5,
"spanId":"0102030405060708","filteredAttributes":[{"key":"a","value":{"stringValue":"b"}}]}]"#;
/// The data of one metric of each type, and of metrics with `null` in place of a number.
const METRICS: [&str; 7] = [
    r#""gauge":{"dataPoints":[{POINT,"asInt":"7"}]}"#,
    r#""sum":{"aggregationTemporality":1,"isMonotonic":true,
"dataPoints":[{POINT,"asDouble":2.5,EXEMPLARS}]}"#,
    r#""histogram":{"aggregationTemporality":2,"dataPoints":[{POINT,"count":"3","sum":4,
"bucketCounts":["1","2"],"explicitBounds":[0.5],EXEMPLARS}]}"#,
    r#""exponentialHistogram":{"aggregationTemporality":2,"dataPoints":[{POINT,"count":"5",
"scale":10,"zeroCount":"1","positive":{"offset":-2,"bucketCounts":["1","0","2"]},
"negative":{"bucketCounts":["1"]}}]}"#,
    r#""summary":{"dataPoints":[{POINT,"count":"2","sum":3,
"quantileValues":[{"quantile":0.5,"value":1}]}]}"#,
    r#""gauge":{"dataPoints":[{POINT,"asDouble":null},{POINT,"asDouble":1}]}"#,
    r#""histogram":{"aggregationTemporality":2,"dataPoints":[{POINT,"sum":null,
"bucketCounts":["1","2"],"explicitBounds":[null]}]}"#,
];

pub(crate) fn seeds() -> Seeds {
    let encodings = |data: &str| {
        let data = data.replace("POINT", POINT).replace("EXEMPLARS", EXEMPLARS);
        let metric = format!(r#"{{"name":"http.duration","unit":"ms","description":"A",{data}}}"#);
        let scope = format!(r#"{{"scope":{SCOPE},"metrics":[{metric}]}}"#);
        let json = format!(
            r#"{{"resourceMetrics":[{{"resource":{RESOURCE},"scopeMetrics":[{scope}]}}]}}"#
        );
        let request = decode(json.as_bytes(), Encoding::Json).expect("the seed is valid");
        [with_selector(0x80, request.encode_to_vec()), with_selector(0x81, json)]
    };
    METRICS.into_iter().flat_map(encodings).collect()
}

/// Decodes and converts a request. Bit 0 of the first input byte selects the encoding, and the
/// other bits select the options.
pub(crate) fn request(bytes: &[u8]) {
    let [selector, body @ ..] = bytes else { return };
    let encoding = if selector & 1 == 0 { Encoding::Protobuf } else { Encoding::Json };
    let size = decoded_size(body, encoding);
    let Ok(request) = decode(body, encoding) else {
        assert!(encoding == Encoding::Protobuf || !is_valid_without_marks(body));
        return;
    };
    assert!(size.expect("a valid request has a size estimate") >= body.len());

    let (options, deltas) = settings(*selector);
    let ConvertedRequest { series, targets, rejected, points, .. } =
        convert(&request, &options, &deltas, &Default::default()).expect("the memory is unlimited");
    assert!(series.timeseries.len() as u64 + rejected.points >= points, "a data point was lost");
    assert_eq!(rejected.points == 0, rejected.message().is_empty());
    check_remote_write(&series);
    check_remote_write(&targets);
}

/// Returns whether a JSON request is valid before its `null` values are marked. Marking must not
/// make such a request invalid.
fn is_valid_without_marks(body: &[u8]) -> bool {
    // Parsing as a `Value` applies the nesting limit to unknown fields too.
    let Ok(value) = serde_json::from_slice::<serde_json::Value>(body) else { return false };
    let text = value.to_string();
    let has_marks = text.contains("hasNull") || text.contains("has_null");
    !has_marks && serde_json::from_slice::<ExportRequest>(body).is_ok()
}

fn settings(selector: u8) -> (Options, DeltaPolicy) {
    let bit = |number: u8| selector >> number & 1 == 1;
    let options = Options {
        translation_strategy: match (bit(1), bit(2)) {
            (false, false) => Strategy::UnderscoreEscapingWithSuffixes,
            (false, true) => Strategy::UnderscoreEscapingWithoutSuffixes,
            (true, false) => Strategy::NoUTF8EscapingWithSuffixes,
            (true, true) => Strategy::NoTranslation,
        },
        promote_all_resource_attributes: bit(3),
        keep_identifying_resource_attributes: bit(3),
        convert_histograms_to_nhcb: bit(4),
        promote_scope_metadata: bit(5),
        label_name_underscore_sanitization: bit(6),
        label_name_preserve_multiple_underscores: bit(6),
        ..Options::default()
    };
    let deltas = match bit(7) {
        true => DeltaPolicy::Enabled { replica_labels: vec!["replica".to_owned()] },
        false => DeltaPolicy::Disabled,
    };
    (options, deltas)
}

/// Checks that the distributor's decoder reads all samples of the converted series.
fn check_remote_write(request: &v2::Request) {
    let counts = read_v2(&request.encode_to_vec()).expect("the converted request decodes");
    let expected = request.timeseries.iter().map(|s| (s.samples.len(), s.histograms.len()));
    assert_eq!(counts, expected.collect::<Vec<_>>());
}
