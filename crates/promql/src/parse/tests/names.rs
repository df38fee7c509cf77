//! Tests for unquoted UTF-8 names.

use super::super::{Options, parse_expr, parse_metric_selector};

fn parse(query: &str) -> Result<String, String> {
    parse_expr(query, &Options::all()).map(|e| e.to_string()).map_err(|e| e.to_string())
}

#[test]
fn unquoted_names_accept_unicode_letters_and_dots() {
    let names = ["Björn", "温度", "حرارة", "𐐀", "a𐐀9", "foo..bar", "foo.", "_:温度.total", "İnf"];
    for name in names.into_iter().chain(["Inf.total", "on.total", "sum.total", "rate.total"]) {
        assert_eq!(parse(name), Ok(name.to_owned()));
        let selector = |text, options| parse_metric_selector(text, &options);
        let quoted = format!("{{\"{name}\"}}");
        assert_eq!(selector(name, Options::default()), selector(&quoted, Options::default()));
        let printed = parse_expr(name, &Options::default()).map(|e| e.to_string());
        assert_eq!(printed, Ok(format!("{{__name__=\"{name}\"}}")));
    }
    for query in ["http.requests{service.name=\"api\"} + 0.5", "rate(温度[5m] offset 5m) or foo"]
    {
        assert_eq!(parse(query), Ok(query.to_owned()));
    }
    for number in [".5", "5.", "Inf", "nan", "5m", "0x10"] {
        let plain = parse_expr(number, &Options::default()).map(|e| e.to_string());
        assert_eq!(parse(number).ok(), plain.ok(), "{number}");
    }
}

#[test]
fn names_are_quoted_only_when_needed() {
    let cases = [
        ("foo{\"service.name\"=\"api\"}", "foo{service.name=\"api\"}"),
        ("sum by (\"a.b\", \"équipe\", \"a b\") (foo)", "sum by (a.b, équipe, \"a b\") (foo)"),
        (
            "foo + on (\"a.b\") group_left (\"équipe\") bar",
            "foo + on (a.b) group_left (équipe) bar",
        ),
        ("foo{\".name\"=\"x\",\"o\u{308}\"=\"y\"}", "foo{\".name\"=\"x\",\"o\u{308}\"=\"y\"}"),
    ];
    for (query, printed) in cases {
        assert_eq!(parse(query), Ok(printed.to_owned()));
        let plain = parse_expr(query, &Options::default()).map(|e| e.to_string());
        assert_eq!(plain, Ok(query.to_owned()));
    }
}

#[test]
fn invalid_unquoted_names_are_rejected() {
    for query in [
        ".foo",
        "5foo",
        "foo{.label=\"x\"}",
        "foo{a:b=\"x\"}",
        "foo😀",
        "foo١",
        "foo²",
        "o\u{308}",
        "foo·bar",
        "foo\u{200d}bar",
        "rate.total(foo)",
        "温度(foo)",
        "on",
        "foo[5m.foo]",
        "a.b{\"a.b\"}",
    ] {
        assert!(parse(query).is_err(), "{query}");
    }
    let colon = "sum by (a:b) (foo)";
    assert_eq!(parse(colon), Ok("sum by (\"a:b\") (foo)".to_owned()));
    assert!(parse_expr(colon, &Options::default()).is_ok());
}
