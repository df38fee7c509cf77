//! The Prometheus text exposition format, version 0.0.4.

use varve_model::promql::{is_legacy_label_name, is_legacy_metric_name};
use varve_model::{Labels, METRIC_NAME, RequestMemory};

use crate::families::{Component, Families, Family, Shape};

const BLANKS: [char; 2] = [' ', '\t'];
/// Maximum ratio of the memory for parsing a line to its length. A label can have four bytes.
const MAX_EXPANSION: usize = 32;

/// The word for a kind of name in messages, and the check of a name without quotes.
type NameKind = (&'static str, fn(&str) -> bool);
const METRIC: NameKind = ("metric", is_legacy_metric_name);
const LABEL: NameKind = ("label", is_legacy_label_name);

/// Parses metric families in the text format, and charges them to `memory`. Help texts and a
/// leading byte order mark are ignored.
///
/// # Errors
/// Returns a message with the line number. Timestamps are rejected, because pushed samples get the
/// time of the push. Also fails if a charge fails.
pub fn parse_text(body: &[u8], memory: &RequestMemory) -> Result<Vec<Family>, String> {
    let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
    let mut families = Families::new(memory);
    for (number, line) in (1..).zip(body.split_inclusive(|byte| *byte == b'\n')) {
        let result = match line.trim_ascii() {
            [] => Ok(()),
            _ if !line.ends_with(b"\n") => Err("unexpected end of input stream".to_owned()),
            [b'#', comment @ ..] => read_comment(&String::from_utf8_lossy(comment), &mut families),
            sample => families.with_temporary(MAX_EXPANSION * sample.len(), |families| {
                read_sample(str::from_utf8(sample).map_err(|_| "invalid UTF-8")?, families)
            }),
        };
        result.map_err(|e| format!("text format parsing error in line {number}: {e}"))?;
    }
    Ok(families.finish())
}

/// Parses the text after `#`. Only `TYPE` comments have an effect.
fn read_comment(comment: &str, families: &mut Families) -> Result<(), String> {
    let Some(("TYPE", rest)) = comment.trim_start().split_once(BLANKS) else { return Ok(()) };
    let (name, kind) = read_name(rest.trim_start(), &BLANKS, METRIC)?;
    let shape = match kind.trim().to_ascii_lowercase().as_str() {
        "" => return Ok(()),
        "counter" | "gauge" | "untyped" | "info" | "stateset" => Shape::Single,
        "histogram" | "gaugehistogram" | "gauge_histogram" => Shape::Histogram,
        "summary" => Shape::Summary,
        _ => return Err(format!("unknown metric type {:?}", kind.trim())),
    };
    families.declare(&name, shape)
}

fn read_sample(line: &str, families: &mut Families) -> Result<(), String> {
    let (name, rest) = read_name(line, &['{', ' ', '\t'], METRIC)?;
    let mut pairs = vec![(METRIC_NAME.to_owned(), name)];
    let rest = match rest.trim_start().strip_prefix('{') {
        Some(labels) => read_labels(labels, &mut pairs)?,
        None => rest,
    };
    let mut words = rest.split_whitespace();
    let value = words.next().ok_or("expected float as value, got nothing")?;
    let value: f64 =
        value.parse().map_err(|_| format!("expected float as value, got {value:?}"))?;
    if words.next().is_some() {
        return Err("pushed metrics must not have timestamps".to_owned());
    }
    let labels = Labels::from_pairs(pairs).map_err(|e| e.to_string())?;
    if labels.metric_name().is_empty() {
        return Err("invalid metric name".to_owned());
    }
    add_sample(labels, value, families)
}

/// Adds a sample to the family that its metric name belongs to.
fn add_sample(labels: Labels, value: f64, families: &mut Families) -> Result<(), String> {
    let name = labels.metric_name();
    let resolve = |suffix: &'static str| {
        let family = name.strip_suffix(suffix)?;
        match (families.shape(family)?, suffix) {
            (shape, "") | (shape @ Shape::Histogram, _) => Some((family, shape, suffix)),
            (shape @ Shape::Summary, "_count" | "_sum") => Some((family, shape, suffix)),
            _ => None,
        }
    };
    let (family, suffix, bound_name, bounded): (_, _, _, fn(f64) -> Component) =
        match ["", "_bucket", "_count", "_sum"].into_iter().find_map(resolve) {
            Some((family, Shape::Histogram, suffix)) => (family, suffix, "le", Component::Bucket),
            Some((family, Shape::Summary, suffix)) => {
                (family, suffix, "quantile", Component::Quantile)
            }
            _ => return families.add_single(labels, value),
        };
    let component = match (suffix, labels.get(bound_name)) {
        ("_count", _) => Component::Count,
        ("_sum", _) => Component::Sum,
        // Pushgateway also ignores a sample that is no component of its family.
        (_, "") => return Ok(()),
        (_, bound) => bounded(bound.parse().map_err(|_| {
            format!("expected float as value for '{bound_name}' label, got {bound:?}")
        })?),
    };
    let metric = labels.builder().remove(bound_name).set(METRIC_NAME, family).build();
    families.set_component(&metric, component, value)
}

/// Parses a name that is quoted or that ends before one of `delimiters`. Returns the name and the
/// text after it.
fn read_name<'a>(
    text: &'a str,
    delimiters: &[char],
    (kind, is_valid): NameKind,
) -> Result<(String, &'a str), String> {
    if let Some(quoted) = text.strip_prefix('"') {
        return read_quoted(quoted);
    }
    let (name, rest) = text.split_at(text.find(delimiters).unwrap_or(text.len()));
    if !name.is_empty() && !is_valid(name) {
        return Err(format!(
            "invalid {kind} name {name:?}: a name needs quotes unless it consists of ASCII letters, \
             digits and underscores, and does not start with a digit"
        ));
    }
    Ok((name.to_owned(), rest))
}

/// Parses the labels after `{` into `pairs` and returns the text after `}`. A quoted name without a
/// value is the metric name.
fn read_labels<'a>(text: &'a str, pairs: &mut Vec<(String, String)>) -> Result<&'a str, String> {
    let mut rest = text.trim_start();
    loop {
        if let Some(after) = rest.strip_prefix('}') {
            return Ok(after);
        }
        let (name, after) = read_name(rest, &['=', ' ', '\t', '}', ','], LABEL)?;
        rest = after.trim_start();
        if let Some(after) = rest.strip_prefix('=') {
            let quoted = after.trim_start().strip_prefix('"');
            let (value, after) =
                read_quoted(quoted.ok_or("expected '\"' at start of label value")?)?;
            pairs.push((name, value));
            rest = after.trim_start();
        } else if pairs[0].1.is_empty() {
            pairs[0].1 = name;
        } else {
            return Err(format!("expected '=' after label name {name:?}"));
        }
        rest = match rest.strip_prefix(',') {
            Some(after) => after.trim_start(),
            None if rest.starts_with('}') => rest,
            None => return Err("unexpected end of label value".to_owned()),
        };
    }
}

/// Parses a string after its opening quote. Returns the string and the text after its closing
/// quote.
fn read_quoted(text: &str) -> Result<(String, &str), String> {
    let mut out = String::new();
    let mut characters = text.chars();
    while let Some(c) = characters.next() {
        match c {
            '"' => return Ok((out, characters.as_str())),
            '\\' => match characters.next() {
                Some('n') => out.push('\n'),
                Some(escaped @ ('"' | '\\')) => out.push(escaped),
                other => {
                    return Err(format!("invalid escape sequence '\\{}'", other.unwrap_or(' ')));
                }
            },
            other => out.push(other),
        }
    }
    Err("unterminated label value".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_text(body: &[u8]) -> Result<Vec<Family>, String> {
        super::parse_text(body, &RequestMemory::default())
    }

    fn lines(text: &str) -> Vec<String> {
        Family::lines(&parse_text(text.as_bytes()).unwrap_or_else(|e| panic!("{text:?}: {e}")))
    }

    #[test]
    fn all_spellings_of_a_sample_are_accepted() {
        for text in [
            "a{b=\"c\"} 1\n",
            "\u{feff}a{b=\"c\"} 1\r\n",
            "\u{feff}# TYPE a gauge\na{b=\"c\"} 1\n",
            " \ta \t{ b\t= \"c\" , }1e0\n \t",
            "#TYPE\ta \t GaUgE\n\"a\"{\"b\"=\"c\"} +1\r\n",
            "# TYPE\n# TYPE a\n# HELP\n#\n\n{b=\"c\", \"a\"} 1\n",
        ] {
            assert_eq!(lines(text), [r#"a: {__name__="a", b="c"} 1"#], "{text:?}");
        }
        assert_eq!(parse_text(b"# HELP a Gr\xf6\xdfe\na 1\n").unwrap().len(), 1);
        let escaped = parse_text(b"a{b=\"x \\\"y\\\"\\n\"} NaN\n").unwrap();
        assert_eq!(escaped[0].series[0].0.get("b"), "x \"y\"\n");
    }

    #[test]
    fn histograms_and_summaries_are_normalized_and_completed() {
        let text = "# TYPE \"a b\" histogram\n{\"a b_bucket\",le=\"1\"} 2\n{\"a b_count\"} 3\n\
                    # TYPE s SUMMARY\ns{quantile=\"0.50\"} 7\ns_bucket{le=\"1\"} 8\n";
        let expected = [
            r#"a b: {__name__="a b_bucket", le="+Inf"} 3"#,
            r#"a b: {__name__="a b_bucket", le="1.0"} 2"#,
            r#"a b: {__name__="a b_count"} 3"#,
            r#"a b: {__name__="a b_sum"} 0"#,
            r#"s: {__name__="s", quantile="0.5"} 7"#,
            r#"s: {__name__="s_count"} 0"#,
            r#"s: {__name__="s_sum"} 0"#,
            r#"s_bucket: {__name__="s_bucket", le="1"} 8"#,
        ];
        assert_eq!(lines(text), expected);
    }

    /// A quadratic parser needs minutes for this input.
    #[test]
    fn many_families_and_series_are_parsed() {
        let line = |i| format!("family_{i}_sum 1\nrows{{table=\"{i}\"}} 1\n");
        let families = parse_text((0..100_000).map(line).collect::<String>().as_bytes()).unwrap();
        assert_eq!((families.len(), families[100_000].series.len()), (100_001, 100_000));
    }

    #[test]
    fn families_without_series_are_charged() {
        let text = (0..1000).map(|i| format!("# TYPE family_{i} gauge")).collect::<Vec<_>>();
        let memory = RequestMemory::with_limit(100 << 10, "the setting");
        let error = super::parse_text((text.join("\n") + "\n").as_bytes(), &memory).unwrap_err();
        assert!(error.contains("the setting"), "{error}");
    }

    #[test]
    fn errors_describe_the_invalid_input() {
        for (text, part) in [
            ("a 1", "end of input"),
            ("a 1 1700000000000\n", "timestamps"),
            ("a x\n", "line 1: expected float"),
            ("a 1\na 2\n", "line 2"),
            ("a{b=\"c} 1\n", "unterminated"),
            ("a{b} 1\n", "'='"),
            ("# TYPE a thing\na 1\n", "thing"),
            ("# TYPE a histogram\na_bucket{le=\"x\"} 1\n", "'le' label"),
            ("a\n", "nothing"),
            ("{} 1\n", "name"),
            ("a= 1\n", "invalid metric name \"a=\""),
            ("$name 1\n", "invalid metric name"),
            ("1a 1\n", "invalid metric name"),
            ("a\u{a0}{b=\"c\"} 1\n", "invalid metric name"),
            ("a:b 1\n\u{feff}c 1\n", "line 2: invalid metric name"),
            ("# TYPE a.b gauge\n", "invalid metric name"),
            ("a{b:c=\"d\"} 1\n", "invalid label name"),
            ("a{$b=\"c\"} 1\n", "invalid label name"),
        ] {
            let error = parse_text(text.as_bytes()).unwrap_err();
            assert!(error.contains(part), "{text:?}: {error}");
        }
    }
}
