//! JSON encoding of query results, byte for byte identical to Prometheus.
//!
//! Times are seconds with up to three decimals, and values are strings.

mod grid;
mod histogram;
mod primitives;

use std::fmt::Write;

use varve_model::date::CivilTime;
use varve_model::{Labels, Series};
use varve_promql::number::fixed;
use varve_promql::value::{InstantSample, Value};

pub(crate) use grid::Grid;
pub(crate) use histogram::indexed;
use histogram::push_histogram;
use primitives::open_point;
pub(crate) use primitives::{push_float, push_list, push_string, push_time};

/// Appends labels as an object.
pub(crate) fn push_labels(out: &mut String, labels: &Labels) {
    push_strings(out, labels.iter());
}

/// Appends an object of strings.
pub(crate) fn push_strings<'a>(
    out: &mut String,
    fields: impl IntoIterator<Item = (&'a str, &'a str)>,
) {
    out.push('{');
    for (i, (name, value)) in fields.into_iter().enumerate() {
        if i > 0 {
            out.push(',');
        }
        push_string(out, name);
        out.push(':');
        push_string(out, value);
    }
    out.push('}');
}

/// Appends `[time,"value"]`.
fn push_float_point(out: &mut String, ms: i64, v: f64) {
    open_point(out, ms);
    push_float(out, v);
    out.push(']');
}

fn push_histogram_point(out: &mut String, ms: i64, h: &varve_model::Histogram) {
    open_point(out, ms);
    push_histogram(out, h);
    out.push(']');
}

/// Appends a time in UTC as RFC 3339, to the millisecond.
pub(crate) fn push_utc(out: &mut String, ms: i64) {
    let t = CivilTime::from_unix(ms.div_euclid(1000));
    // Writing to a String cannot fail.
    let _ = write!(out, "{t}.{:03}Z", ms.rem_euclid(1000));
}

/// Appends one sample of an instant vector.
pub(crate) fn push_sample(out: &mut String, sample: &InstantSample) {
    out.push_str("{\"metric\":");
    push_labels(out, &sample.labels);
    match &sample.value {
        Value::Float(v) => {
            out.push_str(",\"value\":");
            push_float_point(out, sample.time_ms, *v);
        }
        Value::Histogram(h) => {
            out.push_str(",\"histogram\":");
            push_histogram_point(out, sample.time_ms, h);
        }
    }
    out.push('}');
}

/// Appends a string result with its time.
pub(crate) fn push_text(out: &mut String, ms: i64, text: &[u8]) {
    out.push('[');
    out.push_str(&fixed(ms as f64 / 1000.0));
    out.push(',');
    push_string(out, &String::from_utf8_lossy(text));
    out.push(']');
}

/// Appends a scalar result. Scalars and samples differ in format: the value has no exponent,
/// and the time has no trailing zeros.
pub(crate) fn push_scalar(out: &mut String, ms: i64, v: f64) {
    out.push('[');
    out.push_str(&fixed(ms as f64 / 1000.0));
    out.push(',');
    if v.is_finite() {
        out.push('"');
        out.push_str(&fixed(v));
        out.push('"');
    } else {
        push_float(out, v);
    }
    out.push(']');
}

/// Appends one series of a matrix. Pass the same `grid` for all series of the matrix.
pub(crate) fn push_series(out: &mut String, series: &Series, grid: &mut Grid) {
    out.push_str("{\"metric\":");
    push_labels(out, &series.labels);
    let floats = &series.floats;
    if !floats.is_empty() {
        out.push_str(",\"values\":");
        grid.rewind();
        push_list(out, floats.times.iter().zip(&floats.values), |out, (t, v)| {
            grid.open(out, *t);
            push_float(out, *v);
            out.push(']');
        });
    }
    let histograms = &series.histograms;
    if !histograms.is_empty() {
        out.push_str(",\"histograms\":");
        let points = histograms.times.iter().zip(&histograms.values);
        push_list(out, points, |out, (t, h)| push_histogram_point(out, *t, h));
    }
    out.push('}');
}

#[cfg(test)]
mod tests {
    use super::primitives::push_plain;
    use super::*;

    #[test]
    fn float_format_matches_go() {
        let cases = [
            (0.0, "0"),
            (-0.0, "-0"),
            (1.0, "1"),
            (0.1, "0.1"),
            (1e-6, "0.000001"),
            (1.5e-7, "1.5e-07"),
            (1e20, "100000000000000000000"),
            (1e21, "1e+21"),
            (-1.25e300, "-1.25e+300"),
            (5e-324, "5e-324"),
            (146_950_871_375_544.0 + 0.625, "146950871375544.62"),
            (f64::NAN, "NaN"),
            (f64::INFINITY, "+Inf"),
            (f64::NEG_INFINITY, "-Inf"),
        ];
        for (v, want) in cases {
            let mut out = String::new();
            push_float(&mut out, v);
            assert_eq!(out, format!("\"{want}\""));
        }
    }

    #[test]
    fn float_fast_path_matches_standard_formatting() {
        let check = |v: f64| {
            let mut out = String::new();
            if push_plain(&mut out, v) && out != format!("\"{v}\"") {
                // If two shortest decimal forms are equally close to the value, Rust picks the
                // higher one and Go picks the even one.
                let digits = out.trim_matches('"');
                assert_eq!(digits.parse(), Ok(v), "{out}");
                assert!(digits.ends_with(['0', '2', '4', '6', '8']), "{out}");
                assert_eq!(digits.len(), format!("{v}").len(), "{out}");
            }
        };
        let mut bits = 0x9E37_79B9_7F4A_7C15_u64;
        for i in 0..200_000_u32 {
            bits = bits.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            check(f64::from_bits(bits));
            check(f64::from(i) / 8.0 - 1000.0);
            check((bits >> 11) as f64 / f64::from(1 << (i % 31)));
            check(1.0 / f64::from(i));
            check((bits as i64 >> (i % 50)) as f64);
        }
        for exponent in -25..25 {
            for digit in [1.0, -1.0, 1.5, 9.999_999_999_999_999] {
                check(digit * 10f64.powi(exponent));
            }
        }
    }

    #[test]
    fn times_strings_and_scalars_match_prometheus() {
        for (ms, want) in [(0, "0"), (1000, "1"), (1001, "1.001"), (-1500, "-1.500"), (50, "0.050")]
        {
            let mut out = String::new();
            push_time(&mut out, ms);
            assert_eq!(out, want);
        }
        let mut out = String::new();
        push_string(&mut out, "a\"\\\n\u{1}é<&>");
        assert_eq!(out, "\"a\\\"\\\\\\n\\u0001é<&>\"");
        for (ms, want) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (951_782_400_000, "2000-02-29T00:00:00.000Z"),
            (1_795_214_400_250, "2026-11-20T22:40:00.250Z"),
            (-1, "1969-12-31T23:59:59.999Z"),
        ] {
            let mut out = String::new();
            push_utc(&mut out, ms);
            assert_eq!(out, want);
        }
        for (ms, v, want) in [
            (500, 1e21, "[0.5,\"1000000000000000000000\"]"),
            (1_795_214_400_250, 1e-7, "[1795214400.25,\"0.0000001\"]"),
            (0, 146_950_871_375_544.0 + 0.625, "[0,\"146950871375544.62\"]"),
            (-1000, f64::NEG_INFINITY, "[-1,\"-Inf\"]"),
        ] {
            let mut out = String::new();
            push_scalar(&mut out, ms, v);
            assert_eq!(out, want);
        }
    }
}
