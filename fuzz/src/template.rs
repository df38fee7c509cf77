//! Fuzz checks for the parsing and expansion of alert templates.

use std::cell::Cell;

use varve_model::Labels;
use varve_promql::value::{InstantSample, Value};
use varve_template::{Data, Template};

use crate::seed::{Seeds, each};

pub(crate) const KEYWORDS: &str = r#"
    {{ }} {{- -}} /* */ := $labels $value $externalLabels $externalURL .Labels .Value nil true
    if else end range with define template block break continue and or not len index slice call
    eq ne lt le gt ge print println printf html js urlquery safeHtml title toUpper toLower match
    reReplaceAll stripPort stripDomain graphLink tableLink pathPrefix externalURL humanize
    humanize1024 humanizeDuration humanizePercentage humanizeTimestamp toTime toDuration
    parseDuration now args query first label value strvalue sortByLabel .Format .Add .Sub .Round
    .Truncate .Seconds .Unix .Month .Weekday .YearDay .String %v %d %x %q %+08.3f %.0g %e é
    9223372036854775807 -9223372036854775808 9.2e9 -9.2e9 1e308 5e-324 0x1p-2 "NaN" "-Inf" '\x41'
"#;

/// Returns the templates whose output the template crate compares with Prometheus.
pub(crate) fn seeds() -> Seeds {
    let cases = include_str!("../../crates/template/testdata/template-cases.jsonl");
    each(cases.lines().map(|line| {
        let case: serde_json::Value = serde_json::from_str(line).expect("the case is JSON");
        case["template"].as_str().expect("the case has a template").to_owned()
    }))
}

/// Parses and expands a template.
pub(crate) fn text(bytes: &[u8]) {
    let Ok(text) = str::from_utf8(bytes) else { return };
    let parsed = Template::parse(text);
    assert!(parsed.is_ok() || text.contains("{{"), "plain text was rejected");
    let Some(template) = parsed.ok().filter(|_| is_cheap(text)) else { return };

    let labels = Labels::from_pairs([("__name__", "up"), ("instance", "é.example:80")]);
    let labels = labels.expect("valid labels");
    let has_queried = Cell::new(false);
    let query = |_: &str| {
        has_queried.set(true);
        let sample = |value| InstantSample { labels: labels.clone(), time_ms: 0, value };
        Ok(vec![sample(Value::Float(f64::NAN)), sample(Value::Float(-1.5))])
    };
    let data = Data {
        labels: &labels,
        external_labels: &Labels::empty(),
        external_url: "http://varve.example/prefix",
        value: &Value::Float(1234.5),
        now_ms: 1_800_000_000_500,
        query: &query,
        check: &|| Ok(()),
    };
    let output = template.expand(&data);
    assert_eq!(template.expand(&data), output, "the expansion is not deterministic");
    assert!(text.contains("{{") || output.as_deref() == Ok(text), "plain text was changed");
    assert!(template.has_queries() || !has_queried.get(), "a query was not announced");
}

/// Returns whether the expansion needs little time and memory.
///
/// The executor limits its steps and its output, but not the size of intermediate values. Functions
/// whose results can be larger than their arguments must therefore not be applied repeatedly.
fn is_cheap(text: &str) -> bool {
    let count = |words: &[&str]| words.iter().map(|word| text.matches(word).count()).sum::<usize>();
    let cost = count(&["print", "html", "js", "url", "Link", "Format", "args"])
        + 2 * count(&["reReplaceAll", "match"]);
    let has_loop = count(&["range", "template", "block"]) > 0;
    text.len() <= 1024 && cost <= if has_loop { 0 } else { 3 }
}
