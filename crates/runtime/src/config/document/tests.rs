//! Tests of YAML parsing. The expected values are the values that Prometheus 3.16 reads.

use std::collections::BTreeMap;

use proptest::prelude::*;
use serde_json::{Value, json};

use crate::config::{ByteSize, parse, parse_first_document, to_yaml};

type Strings = BTreeMap<String, String>;

fn error(yaml: &str) -> String {
    parse::<Value>(yaml).expect_err(yaml).to_string()
}

#[test]
fn scalars_keep_their_text_as_keys_and_values() {
    let texts = "yes NO y True 1.10 007 0x1F 1e3 1_000 +Inf .nan -0 1:30 2026-01-02 nULL = 1e999";
    for text in texts.split(' ') {
        let expected = Strings::from([(text.to_owned(), text.to_owned())]);
        assert_eq!(parse::<Strings>(&format!("{text}: {text}")), Ok(expected));
    }
}

#[test]
fn notations_that_prometheus_accepts_are_read() {
    for (yaml, expected) in [
        ("a:", ""),
        ("a: ~", ""),
        ("a: 'null'", "null"),
        ("a: !!str null", "null"),
        ("a: !!int 007", "007"),
        ("a: !custom x", "x"),
        ("a: !!binary w6k=", "é"),
        ("a: <<", "<<"),
        ("a: \"one\ntwo\"", "one two"),
        ("a: 'x'# comment", "x"),
        ("a: |\n  x", "x"),
        ("a: >\r\n  x\r\n  y\r\n", "x y\n"),
        ("\u{feff}---\na: x\n...\n---\n# end\n", "x"),
        ("\u{feff}# é \\'\r\na: \"é\\'s \\\\' \\\\\\'\"", "é's \\' \\'"),
        ("# one\n\t# two\na: 'x'\n\t\r\n", "x"),
        ("a: |\n  x\n  \t# y\n  \t\n", "x\n\t# y\n\t\n"),
        ("a: it\\'s", "it\\'s"),
        ("a: 'x\\'", "x\\"),
    ] {
        let expected = Strings::from([("a".to_owned(), expected.to_owned())]);
        assert_eq!(parse::<Strings>(yaml), Ok(expected), "{yaml}");
    }
    let utf16: Vec<u8> = "\u{feff}a: é".encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(parse_first_document::<Value>(utf16), Ok((json!({"a": "é"}), false)));
    assert_eq!(parse::<Value>("- a\n-\n- {~: b}"), Ok(json!(["a", {}])));
}

#[test]
fn numbers_and_booleans_are_read_for_targets_of_that_type() {
    let numbers = parse::<Vec<i64>>("[0, -5, +5, 1_000, 0x1F, 010, 09, 1e+06, 2.0]");
    assert_eq!(numbers, Ok(vec![0, -5, 5, 1000, 31, 8, 9, 1_000_000, 2]));
    assert_eq!(parse::<Vec<bool>>("[yes, Off, TRUE]"), Ok(vec![true, false, true]));
    assert_eq!(parse::<ByteSize>("1.048576e+06"), Ok(ByteSize(1 << 20)));
    for yaml in ["a:", "a: -1", "a: 1.5", "a: 65536", "a: .inf", "a: [1]"] {
        let error = parse::<BTreeMap<String, u16>>(yaml).expect_err(yaml).to_string();
        assert!(error.starts_with("expected a non-negative whole number"), "{yaml}: {error}");
    }
}

#[test]
fn thousands_separators_are_rejected() {
    for yaml in ["500.000", "'1.000'", "1.500", "2.000.000", "1500.000"] {
        let error = parse::<u64>(yaml).expect_err(yaml).to_string();
        assert!(error.contains("thousands separators"), "{yaml}: {error}");
        assert!(parse::<ByteSize>(yaml).is_err(), "{yaml}");
    }
    assert_eq!(parse::<Vec<u64>>("[0.000, 500.0, 1.500e3]"), Ok(vec![0, 500, 1500]));
}

#[test]
fn own_keys_override_merged_keys_and_earlier_merges_override_later_ones() {
    let yaml = "- &a {x: a, y: a}\n- &b {<<: *a, y: b, z: b}\n- {x: c, <<: [*a, *b], '>>': c}";
    let merged = &parse::<Value>(yaml).unwrap()[2];
    assert_eq!(*merged, json!({"x": "c", "y": "a", "z": "b", ">>": "c"}));
    let many = format!("- &a {{x: a}}\n{}", "- {<<: *a}\n".repeat(20_000));
    assert_eq!(parse::<Vec<Strings>>(&many).unwrap().len(), 20_001);
}

#[test]
fn later_documents_are_rejected_or_reported() {
    for yaml in ["a: x\n---\nb: y", "a: x\n---\n---\n[ }"] {
        assert!(error(yaml).contains("expected a single YAML document"), "{yaml}");
        assert_eq!(parse_first_document::<Value>(yaml), Ok((json!({"a": "x"}), true)));
    }
    assert_eq!(parse_first_document::<Value>("a: x\n---\n"), Ok((json!({"a": "x"}), false)));
}

#[test]
fn errors_contain_the_cause_and_position() {
    for (yaml, expected) in [
        ("a: 1\nb: 2\na: 3", "duplicate key `a` at line 3, column 1"),
        ("a: &x [*x]", "unknown anchor `x` at line 1, column 8"),
        ("a: {<<: b}", "`<<` requires a mapping"),
        ("[a]: b", "a key must be a single value"),
        ("a: 'b\n\n", "quoted scalar from line 1) at line 3"),
        ("a: \u{1}", "control characters are not allowed at byte 3"),
    ] {
        assert!(error(yaml).contains(expected), "{yaml}: {}", error(yaml));
    }
    let error = parse::<Strings>("a: b\nc: [d]").unwrap_err().to_string();
    assert_eq!(error, "expected a string at line 2, column 4");
}

#[test]
fn size_and_depth_are_limited_with_aliases_expanded() {
    let wide = format!("- &a {}\n{}", "x".repeat(1 << 16), "- *a\n".repeat(1 << 11));
    assert!(error(&wide).contains("more than 128 MiB"));
    assert!(error(&"[".repeat(100)).contains("more than 64 levels"));
    let chain: String = (0..100).map(|i| format!("- &a{} [*a{i}]\n", i + 1)).collect();
    assert!(error(&format!("- &a0 x\n{chain}")).contains("more than 64 levels"));
}

/// Short strings that consist mostly of YAML syntax.
const SYNTAX: &str = "([-?:,\\[\\]{}#&*!|>'\"%@`\\\\ \t\r\n~a1.é\u{85}\u{2028}]|<<|---|null){0,12}";

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4096))]

    #[test]
    fn serialized_strings_are_read_back(key in SYNTAX, value in SYNTAX, repeat in 1..12usize) {
        let strings = vec![Strings::from([(key, value.repeat(repeat))])];
        let yaml = to_yaml(&strings).unwrap();
        prop_assert_eq!(parse::<Vec<Strings>>(&yaml), Ok(strings), "{}", yaml);
    }

    #[test]
    fn arbitrary_input_does_not_panic(yaml in SYNTAX) {
        let _ = parse::<Value>(&yaml);
    }
}
