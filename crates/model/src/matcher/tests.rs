//! Tests for regex matching and error messages. The expected results come from Go 1.26.

use proptest::prelude::*;

use super::{MAX_STEP_COST, MatchOp, MatchStrategy, Matcher, compile_regex, compile_search, re2};
use crate::RequestMemory;

fn regex(pattern: &str) -> Matcher {
    Matcher::new(MatchOp::Regex, "l", pattern).unwrap_or_else(|e| panic!("{pattern}: {e}"))
}

#[test]
fn patterns_match_the_same_values_as_go() {
    let cases: [(&str, &[&str], &[&str]); 32] = [
        ("", &[""], &["a"]),
        ("foo", &["foo"], &["foobar", "xfoo", "FOO"]),
        ("foo|bar|", &["foo", "bar", ""], &["foobar", "fo"]),
        ("foo.*", &["foo", "foobar", "foo\nbar"], &["xfoo"]),
        (".*foo", &["foo", "xfoo"], &["foox"]),
        (".+foo.+", &["xfoox"], &["foo", "xfoo", "foox"]),
        (".*foo.*", &["foo", "xfoox", "éfoo"], &["fo"]),
        (".+", &["a", "\n"], &[""]),
        (".*", &["", "a"], &[]),
        ("(foo|bar)-[12]x?", &["foo-1", "bar-2x"], &["foo-3", "foo"]),
        ("(?i)foo", &["FOO", "fOo"], &["fo"]),
        (r"\d+", &["12"], &["1a", "١"]),
        (r"\w\s", &["a "], &["é ", "a\u{a0}"]),
        (r"[^\d]", &["a"], &["1"]),
        (r"\Qa.b\E+", &["a.b", "a.bb"], &["axb"]),
        (r"\Qa.b", &["a.b"], &["axb"]),
        (r"\101\x42\x{43}", &["ABC"], &["101"]),
        ("[[]", &["["], &["]"]),
        ("[]a]", &["]", "a"], &["["]),
        ("[a&&b]+", &["a&b"], &["c"]),
        ("[[:alpha:]-]+", &["a-b"], &["1"]),
        ("[a-c-]", &["-", "b"], &["d"]),
        ("a{,2}", &["a{,2}"], &["aa"]),
        ("{", &["{"], &[""]),
        (r"a\_b\-c", &["a_b-c"], &["abc"]),
        (r"\p{Greek}\pL", &["αa"], &["aα"]),
        (r"\p{Any}\P{LC}", &["a1"], &["aa"]),
        (r"a\B.", &["ab"], &["aé", "a-"]),
        (r"\B.", &["é", "-"], &["a"]),
        ("(?P<n>a)(?P<n>b)(?<1>c)", &["abc"], &["ab"]),
        ("((a{500}){0}b{2}){2}x?", &["bbbb", "bbbbx"], &["bb"]),
        ("(a{2}){0,3}x{0,}", &["", "aaaa", "xx"], &["a"]),
    ];
    for (pattern, yes, no) in cases {
        let m = regex(pattern);
        // An unterminated `\Q` would also quote the anchors around the pattern.
        let open = pattern.contains(r"\Q") && !pattern.contains(r"\E");
        let engine = compile_regex(&format!("{pattern}{}", if open { r"\E" } else { "" }));
        let engine = engine.unwrap_or_else(|e| panic!("{pattern}: {e}"));
        for (values, want) in [(yes, true), (no, false)] {
            for value in values {
                assert_eq!(m.matches(value), want, "{pattern} {value:?}");
                assert_eq!(
                    engine.is_match(value.as_bytes()),
                    want,
                    "{pattern} {value:?} with the regex engine"
                );
            }
        }
    }
}

#[test]
fn compile_regex_parses_the_pattern_together_with_its_anchors() {
    assert!(compile_regex(r"\Qa").is_err());
    let loose = compile_regex(r"\p{letter}\p{Uppercase Letter}\pl\p{greek}\p{ASCII}");
    assert!(loose.is_ok_and(|r| r.is_match("aBcαd".as_bytes())));
    assert!(compile_regex(r"\p{Alphabetic}").is_err());
    assert!(Matcher::new(MatchOp::Regex, "l", "a)|(b").is_err());
    let parts = compile_regex("a)|(b").expect("two alternatives");
    assert!(parts.is_match(b"a-") && parts.is_match(b"-b") && !parts.is_match(b"-"));
}

#[test]
fn invalid_patterns_fail_with_go_error_messages() {
    let cases = [
        ("b(", "missing closing ): `b(`"),
        ("b)", "unexpected ): `b)`"),
        ("*", "missing argument to repetition operator: `*`"),
        ("a|+", "missing argument to repetition operator: `+`"),
        ("a**", "invalid nested repetition operator: `**`"),
        ("a{2}{3}", "invalid nested repetition operator: `{2}{3}`"),
        ("a{1001}", "invalid repeat count: `{1001}`"),
        ("a{2,1}", "invalid repeat count: `{2,1}`"),
        ("(a{1000}){1000}", "invalid repeat count: `{1000}`"),
        ("((a{30}|b)c{2}){34}", "invalid repeat count: `{34}`"),
        ("((a{10})*){2}x{3}({1}", "missing argument to repetition operator: `{1}`"),
        (r"\x{110000}", r"invalid escape sequence: `\x{110000`"),
        (r"\x{4g}", r"invalid escape sequence: `\x{4g`"),
        (r"\x{}", r"invalid escape sequence: `\x{}`"),
        (r"\x4", r"invalid escape sequence: `\x4`"),
        ("[a", "missing closing ]: `[a`"),
        ("[z-a]", "invalid character class range: `z-a`"),
        ("[[:foo:]]", "invalid character class range: `[:foo:]`"),
        (r"\u0041", r"invalid escape sequence: `\u`"),
        (r"\8", r"invalid escape sequence: `\8`"),
        (r"\1", r"invalid escape sequence: `\1`"),
        (r"[\b]", r"invalid escape sequence: `\b`"),
        (r"\p{Nope}", r"invalid character class range: `\p{Nope}`"),
        (r"\p{Alphabetic}", r"invalid character class range: `\p{Alphabetic}`"),
        ("(?x)a", "invalid or unsupported Perl syntax: `(?x`"),
        ("(?=a)", "invalid or unsupported Perl syntax: `(?=`"),
        ("a\\", "trailing backslash at end of expression: ``"),
        ("(?P<a-b>c)", "invalid named capture: `(?P<a-b>`"),
    ];
    for (pattern, want) in cases {
        let got = Matcher::new(MatchOp::Regex, "l", pattern).map_err(|e| e.to_string());
        assert_eq!(got.err(), Some(format!("error parsing regexp: {want}")), "{pattern}");
    }
}

#[test]
fn simple_patterns_bypass_the_regex_engine() {
    for pattern in ["a|b", "a.*", ".*a", "(?:a|b)c", "(a)", "x(1|2|3)", ".+", "a\\.b", "^a$", "a+"]
    {
        compile_regex(pattern).unwrap();
        let needs = matches!(regex(pattern).strategy, MatchStrategy::Regex(_));
        assert_eq!(needs, pattern == "a+", "{pattern}");
    }
    let sorted = ["x1".to_owned(), "x2".to_owned()];
    assert_eq!(regex("x(2|1)").set_matches(), Some(&sorted[..]));
    assert_eq!(regex("x.*").set_matches(), None);
}

#[test]
fn list_of_thousands_of_literals_needs_little_memory() {
    let pods: Vec<String> = (0..5000).map(|i| format!(r"api\-{i}\.prod")).collect();
    let memory = RequestMemory::with_limit(1 << 20, "limit");
    let list = Matcher::within(MatchOp::Regex, "l", &format!("({})", pods.join("|")), &memory);
    let list = list.expect("the list fits");
    assert!(list.matches("api-4999.prod") && !list.matches("api-4999xprod"));
}

#[test]
fn case_folding_of_wide_classes_is_charged() {
    let compiles = |pattern: &str| {
        let memory = RequestMemory::with_limit(512 << 10, "limit");
        Matcher::within(MatchOp::Regex, "l", pattern, &memory).is_ok()
    };
    assert!(compiles("(?i)[a-z]+"));
    for class in [r"[\S]", "[[:^alpha:]]", r"[a-\x{3000}]", "[a-日]"] {
        assert!(compiles(class) && !compiles(&format!("(?i){class}")), "{class}");
    }
}

/// Runs with a quarter of the stack of a runtime thread, whose callers also need some.
#[test]
fn deeply_nested_patterns_do_not_overflow_the_stack() {
    let nested = |depth| format!("{}a{}", "(x?".repeat(depth), ")*".repeat(depth));
    let check = move || {
        assert!(regex(&nested(1000)).matches("xaa"));
        assert!(
            compile_regex(&nested(999)).is_ok()
                && compile_search(&nested(1000), &RequestMemory::default()).is_ok()
        );
        let refused = Matcher::new(MatchOp::Regex, "l", &nested(1001)).map_err(|e| e.to_string());
        let refused = refused.err().unwrap_or_default();
        assert!(refused.starts_with("error parsing regexp: expression nests too deeply: `(x?"));
    };
    let thread = std::thread::Builder::new().stack_size(512 << 10).spawn(check);
    assert!(thread.expect("start a thread").join().is_ok());
}

#[test]
fn translation_time_is_linear_in_pattern_length() {
    for unit in ["{", "{1", "{1,", "[:", "[a[:", "\\Q", "(?i)", "a(?i)", "\\p{L}"] {
        let seconds = |length: usize| {
            let once = |_| {
                let start = std::time::Instant::now();
                let _ = re2::translate(&unit.repeat(length / unit.len()), re2::Captures::Kept);
                start.elapsed().as_secs_f64()
            };
            // Use the best of several runs, because other processes share the machine.
            (0..5).map(once).fold(f64::INFINITY, f64::min)
        };
        let (small, large) = (seconds(3_000), seconds(300_000));
        // Linear growth gives a factor of 100, and quadratic growth a factor of 10,000.
        assert!(large < small * 1000.0, "{unit}: {small} s and {large} s");
    }
}

/// Returns the result of the matchers for one value, and the number of steps.
fn in_steps(matchers: &[Matcher], value: &str) -> (bool, usize) {
    let mut steps = 0;
    let count = |cost| {
        steps += 1;
        if cost <= MAX_STEP_COST { Ok(()) } else { Err(cost) }
    };
    (Matcher::try_all(matchers, |_| value, count).expect("each step is short"), steps)
}

#[test]
fn costly_match_is_divided_into_short_steps() {
    let (pattern, long) = (r".*a.{50}\bé", "a-".repeat(1000));
    let negated = [Matcher::new(MatchOp::NotRegex, "l", pattern).expect("valid pattern")];
    for (end, expected) in [("aé", true), ("é", false), ("aéa", false)] {
        let value = format!("{long}{end}");
        let (result, steps) = in_steps(&[regex(".+"), regex(pattern), regex(pattern)], &value);
        assert_eq!((result, regex(pattern).matches(&value)), (expected, expected), "{end}");
        assert!(steps > 5, "{steps}");
        assert_eq!(in_steps(&negated, &value).0, !expected, "{end}");
        assert!(regex(pattern).may_match(&value));
    }
}

#[test]
fn thousands_of_alternatives_with_wildcards_match() {
    let sets: Vec<String> = (0..5000_u64).map(|i| format!("{:x}-.*", i * 0x9e37_79b9)).collect();
    let list = [regex(&sets.join("|"))];
    for (value, expected) in [("9e3779b9-é", true), ("9e3779b9", false), ("9e3779b8-a", false)] {
        assert_eq!((list[0].matches(value), in_steps(&list, value).0), (expected, expected));
    }
}

proptest! {
    #[test]
    fn arbitrary_patterns_do_not_panic(pattern in "\\PC{0,20}") {
        let _ = Matcher::new(MatchOp::Regex, "l", &pattern);
    }

    /// The fast paths return the same result as the regex engine.
    #[test]
    fn fast_paths_agree_with_the_regex_engine(
        pattern in prop::collection::vec(
            prop::sample::select(&["a", "b", "é", ".*", ".+", ".", "|", "(", ")", "?", "[ab]", "(?i)", "\\.", "\\|", "\\", "(?:", "^", "$"][..]),
            0..8,
        ),
        values in prop::collection::vec("[abAé.|)$\n]{0,5}", 1..8),
    ) {
        let pattern = pattern.concat();
        if let (Ok(m), Ok(engine)) =
            (Matcher::new(MatchOp::Regex, "l", &pattern), compile_regex(&pattern))
        {
            for v in &values {
                prop_assert_eq!(m.matches(v), engine.is_match(v.as_bytes()), "{} on {:?}", pattern, v);
                if let MatchStrategy::Regex(automaton) = &m.strategy {
                    let mut search = automaton.search(v);
                    let result = (0..=v.len()).find_map(|_| search.advance(1));
                    prop_assert_eq!(result, Some(m.matches(v)), "{} on {:?}", pattern, v);
                }
                let has_prefix = m.prefixes().iter().any(|text| v.as_bytes().starts_with(text));
                let is_between = m.may_match_between(Some(v.as_bytes()), Some(v.as_bytes()));
                prop_assert!(!m.matches(v) || (has_prefix && is_between), "{} on {:?}", pattern, v);
            }
        }
    }
}

#[test]
fn parsing_work_of_one_request_is_bounded() {
    // The estimate counts each escape as a wide range, although this pattern compiles quickly.
    let pattern = format!("(?i){}.+", r"\x61".repeat(100));
    let memory = RequestMemory::with_limit(200 << 20, "limit");
    let compile = || Matcher::within(MatchOp::Regex, "a", &pattern, &memory);
    assert_eq!((0..20).take_while(|_| compile().is_ok()).count(), 10);
    assert_eq!(memory.check().map_err(|error| error.kind), Err(crate::ErrorKind::TooLarge));
}
