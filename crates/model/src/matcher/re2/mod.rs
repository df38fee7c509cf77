//! Translates Go (RE2) regular expressions to the syntax of the `regex` crate.
//!
//! The syntaxes differ in these ways:
//!
//! * In Go, `\d`, `\s`, `\w` and `\b` are ASCII-only.
//! * Go supports `\Q…\E`, octal escapes, `\_`, `[[]` and a literal `{`.
//! * Go rejects `a**`, repetition counts above 1000, `(?x)` and `\u0041`.
//! * The `regex` crate has operators such as `&&` inside classes.
//!
//! A named group is renamed to `_name`, a second group with the same name to `_name[1]`, and so on.
//!
//! Based on the documentation and error messages of Go's `regexp/syntax` package.

mod classes;

use std::collections::HashMap;
use std::fmt::Write;

use classes::ascii_ranges;

/// The maximum repetition count.
const MAX_REPEAT: u32 = 1000;

/// The maximum nesting depth of groups. Go instead limits the height of its syntax tree, where
/// captures, concatenations and repetitions each add a level.
pub(super) const MAX_NESTING: usize = 1000;

/// Whether a translation keeps capture groups. Without them, an expression needs less memory.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Captures {
    Kept,
    Dropped,
}

/// A pattern in the syntax of the `regex` crate.
pub(super) struct Translation {
    pub(super) text: String,
    pub(super) capture_groups: usize,
}

/// Translates a Go pattern to the syntax of the `regex` crate.
///
/// On failure, returns Go's error message without the `error parsing regexp: ` prefix.
pub(super) fn translate(pattern: &str, captures: Captures) -> Result<Translation, String> {
    let mut t = Translator {
        pattern,
        captures,
        capture_groups: 0,
        pos: 0,
        out: String::with_capacity(pattern.len() + 8),
        has_operand: false,
        operand_end: 0,
        open_groups: 0,
        names: HashMap::new(),
        repeats: 0,
        group_repeats: vec![0],
        no_more_names: false,
    };
    t.run()?;
    Ok(Translation { text: t.out, capture_groups: t.capture_groups })
}

struct Translator<'a> {
    pattern: &'a str,
    captures: Captures,
    capture_groups: usize,
    pos: usize,
    out: String,
    /// Whether a repetition operator at this position would have an operand.
    has_operand: bool,
    /// The offset in `out` at which the last operand ends.
    operand_end: usize,
    open_groups: usize,
    /// The number of groups seen with each name.
    names: HashMap<&'a str, usize>,
    /// The product of the nested repetition counts in the last operand.
    repeats: u64,
    /// For each open group, the maximum of `repeats` over its earlier operands.
    group_repeats: Vec<u64>,
    /// Whether a search has shown that the rest of the pattern contains no `:]`, and thus no POSIX
    /// class name. This avoids repeating the search.
    no_more_names: bool,
}

type ParseResult<T> = Result<T, String>;

fn fail<T>(code: &str, fragment: &str) -> ParseResult<T> {
    Err(format!("{code}: `{fragment}`"))
}

impl<'a> Translator<'a> {
    fn rest(&self) -> &'a str {
        &self.pattern[self.pos..]
    }

    fn peek(&self) -> Option<char> {
        self.rest().chars().next()
    }

    fn bump(&mut self) -> Option<char> {
        let c = self.peek()?;
        self.pos += c.len_utf8();
        Some(c)
    }

    fn eat(&mut self, text: &str) -> bool {
        let hit = self.rest().starts_with(text);
        self.pos += if hit { text.len() } else { 0 };
        hit
    }

    fn run(&mut self) -> ParseResult<()> {
        // The start of the previous token, if it was a repetition operator.
        let mut last_repeat = None;
        while let Some(c) = self.peek() {
            let start = self.pos;
            let mut repeat = None;
            let groups = self.open_groups;
            if !matches!(c, '*' | '+' | '?' | '{' | '(') {
                self.next_operand();
            }
            match c {
                '(' => self.group()?,
                ')' => {
                    let Some(open) = self.open_groups.checked_sub(1) else {
                        return fail("unexpected )", self.pattern);
                    };
                    self.open_groups = open;
                    self.pos += 1;
                    self.out.push(')');
                    self.has_operand = true;
                    self.repeats = self.group_repeats.pop().unwrap_or(0);
                }
                '|' => {
                    self.pos += 1;
                    self.out.push('|');
                    self.has_operand = false;
                }
                '^' | '$' | '.' => {
                    self.pos += 1;
                    self.out.push(c);
                    self.has_operand = true;
                }
                '[' => self.class()?,
                '*' | '+' | '?' => {
                    self.pos += 1;
                    self.repeat(start, last_repeat)?;
                    repeat = Some(start);
                }
                '{' => {
                    if let Some((low, high)) = self.counted(start)? {
                        self.repeat(start, last_repeat)?;
                        self.multiply(low, high, start)?;
                        repeat = Some(start);
                    } else {
                        self.next_operand();
                        self.pos += 1;
                        self.literal('{');
                    }
                }
                '\\' => self.escape()?,
                c => {
                    self.pos += c.len_utf8();
                    self.literal(c);
                }
            }
            let only_flags = c == '(' && self.open_groups == groups;
            if !only_flags {
                self.operand_end = self.out.len();
            }
            last_repeat = repeat;
        }
        if self.open_groups == 0 { Ok(()) } else { fail("missing closing )", self.pattern) }
    }

    fn literal(&mut self, c: char) {
        self.out.push_str(&regex_syntax::escape(c.encode_utf8(&mut [0; 4])));
        self.has_operand = true;
    }

    /// Emits a repetition whose operator has just been read.
    fn repeat(&mut self, start: usize, last: Option<usize>) -> ParseResult<()> {
        self.eat("?");
        if let Some(last) = last {
            let fragment = &self.pattern[last..self.pos];
            return fail("invalid nested repetition operator", fragment);
        }
        let fragment = &self.pattern[start..self.pos];
        if !self.has_operand {
            return fail("missing argument to repetition operator", fragment);
        }
        // Flags may come between operand and operator: `a(?i)*` repeats `a`.
        self.out.insert_str(self.operand_end, fragment);
        Ok(())
    }

    /// Starts a new operand, after adding the previous operand's repetition count to the maximum of
    /// its group.
    fn next_operand(&mut self) {
        if let Some(max) = self.group_repeats.last_mut() {
            *max = self.repeats.max(*max);
        }
        self.repeats = 0;
    }

    /// Applies a counted repetition to `repeats`. Go rejects nested counts whose product exceeds
    /// 1000.
    fn multiply(&mut self, low: u32, high: Option<u32>, start: usize) -> ParseResult<()> {
        let times = u64::from(high.unwrap_or(low));
        self.repeats = match (times, high) {
            (0, Some(_)) => 0,
            (0, None) => self.repeats,
            (times, _) => times.saturating_mul(self.repeats.max(1)),
        };
        if times >= 2 && self.repeats > u64::from(MAX_REPEAT) {
            return fail("invalid repeat count", &self.pattern[start..self.pos]);
        }
        Ok(())
    }

    /// Parses `{n}`, `{n,}` or `{n,m}` and returns the bounds. Returns `None` if the opening brace
    /// does not start a counted repetition.
    fn counted(&mut self, start: usize) -> ParseResult<Option<(u32, Option<u32>)>> {
        let body = &self.rest()[1..];
        let end = body.find(|c: char| c != ',' && !c.is_ascii_digit()).unwrap_or(body.len());
        if !body[end..].starts_with('}') {
            return Ok(None);
        }
        let body = &body[..end];
        let (low, high) = match body.split_once(',') {
            None => (body, Some(body)),
            Some((low, "")) => (low, None),
            Some((low, high)) => (low, Some(high)),
        };
        let number = |s: &str| {
            let digits = !s.is_empty() && s.bytes().all(|b| b.is_ascii_digit());
            (digits && (s.len() == 1 || !s.starts_with('0')))
                .then(|| s.parse::<u32>().unwrap_or(u32::MAX))
        };
        let Some(low) = number(low) else { return Ok(None) };
        let high = match high.map(number) {
            Some(None) => return Ok(None),
            Some(high) => high,
            None => None,
        };
        self.pos += end + 2;
        let max = high.unwrap_or(low);
        if low > MAX_REPEAT || max > MAX_REPEAT || low > max {
            return fail("invalid repeat count", &self.pattern[start..self.pos]);
        }
        Ok(Some((low, high)))
    }

    /// Translates `(`, `(?:`, `(?P<name>`, `(?flags)` or `(?flags:`.
    fn group(&mut self) -> ParseResult<()> {
        let start = self.pos;
        self.pos += 1;
        if !self.eat("?") {
            return self.open_capture(None);
        }
        if self.eat("P<") || self.eat("<") {
            let Some(end) = self.rest().find('>') else {
                return fail("invalid named capture", &self.pattern[start..]);
            };
            let name = &self.rest()[..end];
            self.pos += end + 1;
            if name.is_empty() || !name.bytes().all(|b| b == b'_' || b.is_ascii_alphanumeric()) {
                return fail("invalid named capture", &self.pattern[start..self.pos]);
            }
            return self.open_capture(Some(name));
        }
        let mut minus = false;
        let mut any = false;
        loop {
            match self.bump() {
                Some('i' | 'm' | 's' | 'U') => any = true,
                Some('-') if !minus => {
                    minus = true;
                    any = false;
                }
                Some(end @ (':' | ')')) if any || !minus => {
                    self.out.push_str(&self.pattern[start..self.pos]);
                    if end == ':' {
                        return self.open();
                    }
                    // `(?)` has no effect in Go, but the `regex` crate rejects it.
                    if &self.pattern[start..self.pos] == "(?)" {
                        self.out.truncate(self.out.len() - 3);
                    }
                    return Ok(());
                }
                _ => {
                    let fragment = &self.pattern[start..self.pos];
                    return fail("invalid or unsupported Perl syntax", fragment);
                }
            }
        }
    }

    fn open_capture(&mut self, name: Option<&'a str>) -> ParseResult<()> {
        if self.captures == Captures::Dropped {
            self.out.push_str("(?:");
            return self.open();
        }
        self.capture_groups += 1;
        self.out.push('(');
        if let Some(name) = name {
            // The `regex` crate rejects duplicate names and names that start with a digit.
            let before = self.names.entry(name).or_default();
            let _ = match *before {
                // Writing to a String cannot fail.
                0 => write!(self.out, "?P<_{name}>"),
                n => write!(self.out, "?P<_{name}[{n}]>"),
            };
            *before += 1;
        }
        self.open()
    }

    fn open(&mut self) -> ParseResult<()> {
        self.next_operand();
        self.group_repeats.push(0);
        self.open_groups += 1;
        if self.open_groups > MAX_NESTING {
            return fail("expression nests too deeply", self.pattern);
        }
        self.has_operand = false;
        Ok(())
    }

    /// Translates an escape sequence outside a character class.
    fn escape(&mut self) -> ParseResult<()> {
        let start = self.pos;
        let after = self.rest()[1..].chars().next();
        match after {
            Some('A' | 'z') => {
                self.pos += 2;
                self.out.push_str(&self.pattern[start..self.pos]);
                self.has_operand = true;
            }
            Some('b') => {
                self.pos += 2;
                self.out.push_str("(?-u:\\b)");
                self.has_operand = true;
            }
            Some('B') => {
                self.pos += 2;
                self.out.push_str("(?-u:\\B)");
                self.has_operand = true;
            }
            Some('C') => return fail("invalid escape sequence", "\\C"),
            Some('Q') => {
                self.pos += 2;
                let text = match self.rest().find("\\E") {
                    Some(end) => &self.rest()[..end],
                    None => self.rest(),
                };
                self.pos += text.len();
                self.eat("\\E");
                for c in text.chars() {
                    self.literal(c);
                }
            }
            Some(c) if "dDsSwW".contains(c) => {
                self.pos += 2;
                self.out.push('[');
                self.perl_class(c);
                self.out.push(']');
                self.has_operand = true;
            }
            Some('p' | 'P') => {
                self.unicode_class()?;
                self.has_operand = true;
            }
            _ => {
                let c = self.escaped_char()?;
                self.literal(c);
            }
        }
        Ok(())
    }

    /// Emits a Perl class such as `\d` for use inside brackets.
    fn perl_class(&mut self, name: char) {
        let ranges = ascii_ranges(name.to_ascii_lowercase().encode_utf8(&mut [0; 4]));
        self.emit_class(ranges.unwrap_or_default(), name.is_ascii_uppercase());
    }

    fn emit_class(&mut self, ranges: &[(char, char)], negated: bool) {
        self.out.push_str(if negated { "[^" } else { "[" });
        for (low, high) in ranges {
            self.range(*low, *high);
        }
        self.out.push(']');
    }

    fn range(&mut self, low: char, high: char) {
        // Writing to a String cannot fail.
        let _ = write!(self.out, "\\x{{{:x}}}", u32::from(low));
        if high != low {
            let _ = write!(self.out, "-\\x{{{:x}}}", u32::from(high));
        }
    }

    /// Translates a Unicode class such as `\pN`, `\p{Greek}` or `\P{^Greek}`.
    fn unicode_class(&mut self) -> ParseResult<()> {
        let start = self.pos;
        let mut negated = self.rest().starts_with("\\P");
        self.pos += 2;
        let Some(first) = self.bump() else {
            return fail("invalid character class range", &self.pattern[start..]);
        };
        let mut name = &self.pattern[self.pos - first.len_utf8()..self.pos];
        if first == '{' {
            let Some(end) = self.rest().find('}') else {
                return fail("invalid character class range", &self.pattern[start..]);
            };
            name = &self.rest()[..end];
            self.pos += end + 1;
        }
        if let Some(rest) = name.strip_prefix('^') {
            negated = !negated;
            name = rest;
        }
        let Some(class) = classes::unicode(name) else {
            return fail("invalid character class range", &self.pattern[start..self.pos]);
        };
        let letter = if negated { 'P' } else { 'p' };
        // Writing to a String cannot fail.
        let _ = write!(self.out, "\\{letter}{{{class}}}");
        Ok(())
    }

    /// Parses an escape sequence that represents a single character.
    fn escaped_char(&mut self) -> ParseResult<char> {
        let start = self.pos;
        self.pos += 1;
        let Some(c) = self.bump() else {
            return fail("trailing backslash at end of expression", "");
        };
        let bad = |t: &Self| fail("invalid escape sequence", &t.pattern[start..t.pos]);
        let octal = |c: Option<char>| c.filter(|c| ('0'..='7').contains(c));
        match c {
            '0'..='7' => {
                // A single non-zero digit would be a backreference, which is not supported.
                if c != '0' && octal(self.peek()).is_none() {
                    return bad(self);
                }
                let mut n = u32::from(c) - u32::from('0');
                for _ in 0..2 {
                    let Some(d) = octal(self.peek()) else { break };
                    n = n * 8 + u32::from(d) - u32::from('0');
                    self.pos += 1;
                }
                char::from_u32(n).map_or_else(|| bad(self), Ok)
            }
            'x' => {
                let mut code = 0;
                if self.eat("{") {
                    let from = self.pos;
                    // Go reports the error at the first invalid character.
                    while !self.eat("}") {
                        let Some(digit) = self.bump() else { return bad(self) };
                        let Some(digit) = digit.to_digit(16) else { return bad(self) };
                        code = code * 16 + digit;
                        if code > u32::from(char::MAX) {
                            return bad(self);
                        }
                    }
                    if self.pos == from + 1 {
                        return bad(self);
                    }
                } else {
                    let digits = [self.bump(), self.bump()];
                    for digit in digits {
                        let Some(digit) = digit.and_then(|d| d.to_digit(16)) else {
                            return bad(self);
                        };
                        code = code * 16 + digit;
                    }
                }
                char::from_u32(code).map_or_else(|| bad(self), Ok)
            }
            'a' => Ok('\u{7}'),
            'f' => Ok('\u{c}'),
            'n' => Ok('\n'),
            'r' => Ok('\r'),
            't' => Ok('\t'),
            'v' => Ok('\u{b}'),
            c if c.is_ascii() && !c.is_ascii_alphanumeric() => Ok(c),
            _ => bad(self),
        }
    }

    /// Translates a bracketed character class.
    fn class(&mut self) -> ParseResult<()> {
        let start = self.pos;
        self.pos += 1;
        self.out.push('[');
        if self.eat("^") {
            self.out.push('^');
        }
        let mut first = true;
        loop {
            let missing = || fail("missing closing ]", &self.pattern[start..]);
            let Some(c) = self.peek() else { return missing() };
            if c == ']' && !first {
                self.pos += 1;
                self.out.push(']');
                self.has_operand = true;
                return Ok(());
            }
            first = false;
            if self.rest().starts_with("[:")
                && let Some(end) = self.name_end()
            {
                let name = &self.rest()[2..2 + end];
                let fragment = &self.rest()[..end + 4];
                self.pos += end + 4;
                let (negated, name) =
                    name.strip_prefix('^').map_or((false, name), |rest| (true, rest));
                match ascii_ranges(name).filter(|_| name.len() > 1) {
                    Some(ranges) => self.emit_class(ranges, negated),
                    None => return fail("invalid character class range", fragment),
                }
                continue;
            }
            if c == '\\' {
                match self.rest()[1..].chars().next() {
                    Some('p' | 'P') => {
                        self.unicode_class()?;
                        continue;
                    }
                    Some(c) if "dDsSwW".contains(c) => {
                        self.pos += 2;
                        self.perl_class(c);
                        continue;
                    }
                    _ => {}
                }
            }
            let from = self.pos;
            let low = self.class_char(start)?;
            let is_range = self.rest().starts_with('-')
                && !self.rest().starts_with("-]")
                && self.rest().len() > 1;
            let high = if is_range {
                self.pos += 1;
                self.class_char(start)?
            } else {
                low
            };
            if high < low {
                let fragment = &self.pattern[from..self.pos];
                return fail("invalid character class range", fragment);
            }
            self.range(low, high);
        }
    }

    /// Returns the length of the POSIX class name after `[:`, or `None` if no `:]` follows.
    fn name_end(&mut self) -> Option<usize> {
        if !self.no_more_names {
            let end = self.rest()[2..].find(":]");
            self.no_more_names = end.is_none();
            return end;
        }
        None
    }

    fn class_char(&mut self, class: usize) -> ParseResult<char> {
        match self.peek() {
            None => fail("missing closing ]", &self.pattern[class..]),
            Some('\\') => self.escaped_char(),
            Some(c) => {
                self.pos += c.len_utf8();
                Ok(c)
            }
        }
    }
}
