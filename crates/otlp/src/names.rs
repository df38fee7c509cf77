//! Translation of OpenTelemetry metric names, units and attribute keys, following the rules of
//! Prometheus.

use crate::{Options, Strategy};

/// The type suffix that is appended to a metric name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Suffix {
    /// The suffix `_ratio`, if the unit is `1`.
    Gauge,
    /// The suffix `_total`.
    Counter,
    /// No type suffix.
    Other,
}

/// Unit abbreviations and the names that Prometheus expands them to.
const UNITS: [(&str, &str); 27] = [
    ("d", "days"),
    ("h", "hours"),
    ("min", "minutes"),
    ("s", "seconds"),
    ("ms", "milliseconds"),
    ("us", "microseconds"),
    ("ns", "nanoseconds"),
    ("By", "bytes"),
    ("KiBy", "kibibytes"),
    ("MiBy", "mebibytes"),
    ("GiBy", "gibibytes"),
    ("TiBy", "tibibytes"),
    ("KBy", "kilobytes"),
    ("MBy", "megabytes"),
    ("GBy", "gigabytes"),
    ("TBy", "terabytes"),
    ("m", "meters"),
    ("V", "volts"),
    ("A", "amperes"),
    ("J", "joules"),
    ("W", "watts"),
    ("g", "grams"),
    ("Cel", "celsius"),
    ("Hz", "hertz"),
    ("1", ""),
    ("%", "percent"),
    ("", ""),
];

/// Abbreviations and names of the units after a slash, as in `By/s`.
const PER_UNITS: [(&str, &str); 7] = [
    ("s", "second"),
    ("m", "minute"),
    ("h", "hour"),
    ("d", "day"),
    ("w", "week"),
    ("mo", "month"),
    ("y", "year"),
];

/// Translates a metric name with the given strategy.
///
/// # Errors
/// Fails if the translated name is empty, or if the translation left only underscores.
pub(crate) fn metric_name(
    name: &str,
    unit: &str,
    suffix: Suffix,
    strategy: Strategy,
) -> Result<String, String> {
    let translated = match strategy {
        Strategy::NoTranslation => name.to_owned(),
        Strategy::NoUTF8EscapingWithSuffixes => with_suffixes(name, unit, suffix),
        Strategy::UnderscoreEscapingWithSuffixes => join_words(words(name, unit, suffix)),
        Strategy::UnderscoreEscapingWithoutSuffixes => {
            let words = name.split(|c| !(is_metric_char(c) || c == '_'));
            join_words(words.filter(|word| !word.is_empty()).map(str::to_owned).collect())
        }
    };
    match translated.is_empty() || translated != name && translated.chars().all(|c| c == '_') {
        true => Err(format!("name {name:?} does not translate to a valid Prometheus metric name")),
        false => Ok(translated),
    }
}

/// Translates a unit for use in metric metadata.
pub(crate) fn unit_name(unit: &str) -> String {
    let (main, per) = units(unit);
    let both = [sanitize_unit(&main), sanitize_unit(&per)];
    let words: Vec<_> = both.iter().map(|word| word.trim_matches('_')).collect();
    words.into_iter().filter(|word| !word.is_empty()).collect::<Vec<_>>().join("_")
}

/// Translates an attribute key to a label name.
///
/// # Errors
/// Fails if the translated name is empty or consists only of underscores.
pub(crate) fn label_name(name: &str, options: &Options) -> Result<String, String> {
    let translated = match options.translation_strategy.escapes() {
        true => escape_label(name, options),
        false => name.to_owned(),
    };
    match translated.chars().all(|c| c == '_') {
        true => Err(format!(
            "attribute key {name:?} does not translate to a valid Prometheus label name"
        )),
        false => Ok(translated),
    }
}

fn escape_label(name: &str, options: &Options) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() { c } else { '_' };
    let translated: String = match options.label_name_preserve_multiple_underscores {
        true => name.chars().map(plain).collect(),
        false => {
            let reserved = name.strip_prefix("__").and_then(|rest| rest.strip_suffix("__"));
            let single = collapse_underscores(
                &reserved.unwrap_or(name).chars().map(plain).collect::<String>(),
            );
            if reserved.is_some() { format!("__{single}__") } else { single }
        }
    };
    if translated.starts_with(|c: char| c.is_ascii_digit()) {
        return format!("key_{translated}");
    }
    let one_underscore = translated.starts_with('_') && !translated.starts_with("__");
    if one_underscore && options.label_name_underscore_sanitization {
        return format!("key{translated}");
    }
    translated
}

fn is_metric_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == ':'
}

/// Splits a metric name into words and appends the unit and type suffixes.
fn words(name: &str, unit: &str, suffix: Suffix) -> Vec<String> {
    let words = name.split(|c| !is_metric_char(c)).filter(|word| !word.is_empty());
    let mut words: Vec<String> = words.map(str::to_owned).collect();
    let (main, per) = units(unit);
    let (main, per) = (sanitize_unit(&main), sanitize_unit(&per));
    let per = if per == "per_" { "" } else { per.strip_suffix('_').unwrap_or(&per) };
    let main = if per.is_empty() { &main } else { main.strip_suffix('_').unwrap_or(&main) };
    let new = |word: &&str| !word.is_empty() && words.iter().all(|w| w != word);
    let units: Vec<String> = [main, per].into_iter().filter(new).map(str::to_owned).collect();
    words.extend(units);
    let last = match suffix {
        Suffix::Counter => "total",
        Suffix::Gauge if unit == "1" => "ratio",
        Suffix::Gauge | Suffix::Other => return words,
    };
    words.retain(|word| word != last);
    words.push(last.to_owned());
    words
}

fn join_words(words: Vec<String>) -> String {
    let name = words.join("_");
    if name.starts_with(|c: char| c.is_ascii_digit()) { format!("_{name}") } else { name }
}

/// Appends the unit and type suffixes to a name without escaping it.
fn with_suffixes(name: &str, unit: &str, suffix: Suffix) -> String {
    let (main, per) = units(unit);
    let last = match suffix {
        Suffix::Counter => "total",
        Suffix::Gauge if unit == "1" => "ratio",
        Suffix::Gauge | Suffix::Other => "",
    };
    let mut translated = strip_word_suffix(strip_word_suffix(name, last), &per).to_owned();
    if !translated.ends_with(&main) {
        translated = format!("{translated}_{main}");
    }
    for word in [&*per, last].into_iter().filter(|word| !word.is_empty()) {
        translated = format!("{translated}_{word}");
    }
    translated
}

/// Removes `word` and the preceding separator from the end of `name`, unless nothing would remain.
fn strip_word_suffix<'a>(name: &'a str, word: &str) -> &'a str {
    let rest = name.strip_suffix(word).filter(|_| !word.is_empty());
    let rest = rest.and_then(|rest| rest.char_indices().last()).map(|(at, _)| &name[..at]);
    rest.filter(|rest| !rest.is_empty()).unwrap_or(name)
}

/// Expands a unit into its main unit and its `per_` unit. Annotations in braces are ignored.
fn units(unit: &str) -> (String, String) {
    let (main, per) = unit.split_once('/').unwrap_or((unit, ""));
    let named = |unit: &str, names: &[(&str, &str)]| {
        let unit = unit.trim();
        if unit.contains(['{', '}']) {
            return String::new();
        }
        let entry = names.iter().find(|(short, _)| *short == unit);
        entry.map_or(unit, |(_, name)| name).to_owned()
    };
    let per = named(per, &PER_UNITS);
    let per = if per.is_empty() { per } else { format!("per_{per}") };
    (named(main, &UNITS), per)
}

/// Replaces the invalid characters in a unit with underscores, and removes repeated and leading
/// underscores.
fn sanitize_unit(unit: &str) -> String {
    let plain: String = unit.chars().map(|c| if is_metric_char(c) { c } else { '_' }).collect();
    let single = collapse_underscores(&plain);
    single.strip_prefix('_').unwrap_or(&single).to_owned()
}

/// Replaces each run of underscores with a single underscore.
fn collapse_underscores(text: &str) -> String {
    let mut before = ' ';
    let keep = |c: &char| std::mem::replace(&mut before, *c) != '_' || *c != '_';
    text.chars().filter(keep).collect()
}
