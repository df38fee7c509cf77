//! Expansion of capture group references in replacement templates.

use regex::bytes::{Captures, Regex};

/// Expands `$1`, `$name`, `${name}` and `$$` in `template`, like Go's `Regexp.Expand`. A name is
/// the longest run of letters, digits and underscores.
pub fn expand(template: &str, regex: &Regex, captures: &Captures<'_>) -> String {
    expand_groups(template, regex, |index| captures.get(index).map(|group| group.as_bytes()))
}

/// Like [`expand`], but `group` returns the text of the group with an index.
pub(super) fn expand_groups<'h>(
    template: &str,
    regex: &Regex,
    group: impl Fn(usize) -> Option<&'h [u8]>,
) -> String {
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
        let captured = match digits && (name.len() == 1 || !name.starts_with('0')) {
            true => name.parse::<usize>().ok().and_then(&group),
            false => groups_named(name, regex).find_map(&group),
        };
        // The input is UTF-8, and groups capture whole characters.
        let captured = captured.and_then(|bytes| str::from_utf8(bytes).ok());
        out.push_str(captured.unwrap_or_default());
    }
    out + rest
}

/// Returns an upper bound of the length of the result of [`expand`] in bytes, given the whole match.
pub(super) fn max_len(template: &str, whole: Option<&[u8]>) -> usize {
    let references = template.matches('$').count();
    references.saturating_mul(whole.map_or(0, <[u8]>::len)).saturating_add(template.len())
}

/// Returns the indexes of the groups with this name. `super::compile_regex` renames such groups to
/// `_name`, `_name[1]` and so on.
fn groups_named(name: &str, regex: &Regex) -> impl Iterator<Item = usize> {
    let has_name = move |group: Option<&str>| {
        let group = group.and_then(|g| g.strip_prefix('_')?.split('[').next());
        group == Some(name)
    };
    regex.capture_names().enumerate().filter(move |(_, group)| has_name(*group)).map(|(i, _)| i)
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
