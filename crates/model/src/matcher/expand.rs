//! Expansion of capture group references in replacement templates.

use regex::bytes::{Captures, Match, Regex};

/// Expands `$1`, `$name`, `${name}` and `$$` in `template`, like Go's `Regexp.Expand`. A name is
/// the longest run of letters, digits and underscores.
pub fn expand(template: &str, regex: &Regex, captures: &Captures<'_>) -> String {
    let mut out = String::new();
    let mut rest = template;
    while let Some(at) = rest.find('$') {
        out.push_str(&rest[..at]);
        rest = &rest[at + 1..];
        if let Some(after) = rest.strip_prefix('$') {
            out.push('$');
            rest = after;
            continue;
        }
        let braced = rest.strip_prefix('{');
        let body = braced.unwrap_or(rest);
        let end = body.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(body.len());
        let name = &body[..end];
        let closed = braced.is_none() || body[end..].starts_with('}');
        if name.is_empty() || !closed {
            // In a malformed reference, the dollar sign is a literal.
            out.push('$');
            continue;
        }
        rest = &body[end + usize::from(braced.is_some())..];
        let digits = name.bytes().all(|b| b.is_ascii_digit());
        let group = match digits && (name.len() == 1 || !name.starts_with('0')) {
            true => name.parse::<usize>().ok().and_then(|i| captures.get(i)),
            false => named_capture(name, regex, captures),
        };
        // The input is UTF-8, and groups capture whole characters.
        let captured = group.and_then(|g| str::from_utf8(g.as_bytes()).ok());
        out.push_str(captured.unwrap_or_default());
    }
    out + rest
}

/// Returns an upper bound of the length of the result of [`expand`], in bytes.
pub fn max_expanded_len(template: &str, captures: &Captures<'_>) -> usize {
    let (references, whole) = (template.matches('$').count(), captures.get(0));
    references.saturating_mul(whole.map_or(0, |whole| whole.len())).saturating_add(template.len())
}

/// Returns the capture of the first group with this name that took part in the match.
/// `super::compile_regex` renames such groups to `_name`, `_name[1]` and so on.
fn named_capture<'h>(name: &str, regex: &Regex, captures: &Captures<'h>) -> Option<Match<'h>> {
    let has_name = |group: Option<&str>| {
        let group = group.and_then(|g| g.strip_prefix('_')?.split('[').next());
        group == Some(name)
    };
    let groups = regex.capture_names().enumerate().filter(|(_, group)| has_name(*group));
    groups.map(|(i, _)| i).find_map(|i| captures.get(i))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn templates_expand_as_in_go() {
        let pattern = "(?P<first>a+)-(b+)(?P<x>c)?(?P<x>d)?(?P<0>)";
        let regex = crate::compile_regex(pattern).expect("valid pattern");
        let captures = regex.captures(b"aa-bd").expect("matches");
        let cases = [
            ("$1", "aa"),
            ("${2}x", "bx"),
            ("$1x", ""),
            ("$first-$2", "aa-b"),
            ("$x", "d"),
            ("$01", ""),
            ("$0", "aa-bd"),
            ("$$1", "$1"),
            ("$9", ""),
            ("a$", "a$"),
            ("${1", "${1"),
        ];
        for (template, expanded) in cases {
            assert_eq!(expand(template, &regex, &captures), expanded, "{template}");
        }
    }
}
