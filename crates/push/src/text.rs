//! The Prometheus text exposition format, version 0.0.4.

use varve_model::{Labels, METRIC_NAME, MetricType};

use crate::{Families, Family};

/// Parses metric families in the text format.
///
/// # Errors
/// Returns a message with the line number. Timestamps are rejected, because pushed samples get the
/// time of the push.
pub fn parse_text(text: &str) -> Result<Vec<Family>, String> {
    if !text.is_empty() && !text.ends_with('\n') {
        return Err("text format parsing error: unexpected end of input stream".to_owned());
    }
    let mut families = Families::default();
    for (number, line) in (1..).zip(text.lines()) {
        read_line(line.trim(), &mut families)
            .map_err(|e| format!("text format parsing error in line {number}: {e}"))?;
    }
    families.0.retain(|family| !family.series.is_empty());
    Ok(families.0)
}

fn read_line(line: &str, families: &mut Families) -> Result<(), String> {
    if let Some(comment) = line.strip_prefix('#') {
        let mut words = comment.trim_start().splitn(3, [' ', '\t']);
        let (word, name) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
        let rest = words.next().unwrap_or_default();
        match word {
            "HELP" => {
                families.named(unquoted(name)).help =
                    rest.replace("\\n", "\n").replace("\\\\", "\\");
            }
            "TYPE" => {
                families.named(unquoted(name)).kind = match rest.trim() {
                    "untyped" => MetricType::Unknown,
                    kind => match MetricType::from_name(kind) {
                        MetricType::Unknown => return Err(format!("unknown metric type {kind:?}")),
                        known => known,
                    },
                }
            }
            _ => {}
        }
        return Ok(());
    }
    if line.is_empty() {
        return Ok(());
    }
    let end = line.find(['{', ' ', '\t']).ok_or("expected float as value, got nothing")?;
    let (name, rest) = line.split_at(end);
    let mut pairs = vec![(METRIC_NAME.to_owned(), name.to_owned())];
    let rest = match rest.strip_prefix('{') {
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
    let name = labels.metric_name().to_owned();
    if name.is_empty() {
        return Err("invalid metric name".to_owned());
    }
    let family = families.for_metric(&name);
    if family.series.iter().any(|(known, _)| *known == labels) {
        return Err(format!("{labels} was collected before"));
    }
    family.series.push((labels, value));
    Ok(())
}

fn unquoted(name: &str) -> &str {
    name.strip_prefix('"').and_then(|name| name.strip_suffix('"')).unwrap_or(name)
}

/// Parses the labels after `{` into `pairs` and returns the text after `}`. A quoted name without a
/// value is the metric name.
fn read_labels<'a>(text: &'a str, pairs: &mut Vec<(String, String)>) -> Result<&'a str, String> {
    let mut rest = text.trim_start();
    loop {
        if let Some(after) = rest.strip_prefix('}') {
            return Ok(after);
        }
        let (name, after) = match rest.strip_prefix('"') {
            Some(quoted) => read_quoted(quoted)?,
            None => {
                let end = rest.find(['=', ' ', '}', ',']).ok_or("unterminated label set")?;
                (rest[..end].to_owned(), &rest[end..])
            }
        };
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

    #[test]
    fn samples_are_grouped_into_families() {
        let text = "# HELP took How long.\n# TYPE took histogram\ntook_bucket{le=\"1\"} 2\n\
                    took_bucket{le=\"+Inf\",} 3\ntook_sum 4.5\ntook_count 3\n\n# a comment\n\
                    last_success_count{a=\"x \\\"y\\\"\\n\"} +Inf\n{\"my.metric\", b=\"c\"} 1e3\n";
        let families = parse_text(text).unwrap();
        let summary: Vec<_> =
            families.iter().map(|f| (f.name.as_str(), f.kind, f.series.len())).collect();
        let expected = [
            ("took", MetricType::Histogram, 4),
            ("last_success_count", MetricType::Unknown, 1),
            ("my.metric", MetricType::Unknown, 1),
        ];
        assert_eq!(summary, expected);
        assert_eq!(families[1].series[0].0.get("a"), "x \"y\"\n");
        assert_eq!(
            families[2].series[0],
            (Labels::from_pairs([("__name__", "my.metric"), ("b", "c")]).unwrap(), 1e3)
        );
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
            ("a\n", "nothing"),
            ("{} 1\n", "name"),
        ] {
            let error = parse_text(text).unwrap_err();
            assert!(error.contains(part), "{text:?}: {error}");
        }
    }
}
