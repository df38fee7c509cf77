//! The lexer for names, numbers and strings in templates.

use crate::value::Value;

/// A cursor over the remaining input.
pub(crate) struct Scanner<'a> {
    pub(crate) rest: &'a str,
}

impl<'a> Scanner<'a> {
    pub(crate) fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    pub(crate) fn eat(&mut self, text: &str) -> bool {
        let rest = self.rest.strip_prefix(text);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    /// Consumes and returns the longest prefix whose characters satisfy `predicate`.
    pub(crate) fn take_while(&mut self, predicate: impl Fn(char) -> bool) -> &'a str {
        let end = self.rest.find(|c| !predicate(c)).unwrap_or(self.rest.len());
        let (taken, rest) = self.rest.split_at(end);
        self.rest = rest;
        taken
    }

    /// Skips whitespace and returns whether there was any.
    pub(crate) fn spaces(&mut self) -> bool {
        !self.take_while(|c| matches!(c, ' ' | '\t' | '\r' | '\n')).is_empty()
    }

    pub(crate) fn name(&mut self) -> &'a str {
        self.take_while(|c| c.is_alphanumeric() || c == '_')
    }

    /// Parses a number such as `5`, `0x1F`, `1_000`, `1e3` or `-0.5`.
    pub(crate) fn number(&mut self) -> Result<Value, String> {
        let mut before = ' ';
        let taken = self.rest.find(|c: char| {
            let sign = matches!(c, '+' | '-') && matches!(before, ' ' | 'e' | 'E');
            before = c;
            !(sign || c.is_ascii_alphanumeric() || matches!(c, '.' | '_'))
        });
        let (text, rest) = self.rest.split_at(taken.unwrap_or(self.rest.len()));
        self.rest = rest;
        let plain = text.replace('_', "");
        let (sign, digits) = match plain.strip_prefix('-') {
            Some(digits) => (-1, digits),
            None => (1, plain.strip_prefix('+').unwrap_or(&plain)),
        };
        let prefixed = |prefixes: [&str; 2], radix| {
            let digits = prefixes.iter().find_map(|prefix| digits.strip_prefix(prefix))?;
            i64::from_str_radix(digits, radix).ok()
        };
        let whole = prefixed(["0x", "0X"], 16)
            .or_else(|| prefixed(["0b", "0B"], 2))
            .or_else(|| prefixed(["0o", "0O"], 8))
            .or_else(|| digits.parse().ok());
        let is_number = digits.starts_with(|c: char| c.is_ascii_digit() || c == '.');
        let float = || digits.parse::<f64>().ok().filter(|_| is_number);
        match (whole, float()) {
            (Some(whole), _) => Ok(Value::Int(sign * whole)),
            (None, Some(float)) => Ok(Value::Float(sign as f64 * float)),
            (None, None) => Err(format!("bad number syntax: {text:?}")),
        }
    }

    /// Parses a raw string in backquotes, or a string with escapes in double quotes.
    pub(crate) fn string(&mut self) -> Result<String, String> {
        if self.eat("`") {
            let (raw, rest) = self.rest.split_once('`').ok_or("unterminated raw quoted string")?;
            self.rest = rest;
            return Ok(raw.to_owned());
        }
        self.rest = &self.rest[1..];
        let mut out = String::new();
        loop {
            match self.peek() {
                None | Some('\n') => return Err("unterminated quoted string".to_owned()),
                Some('"') => {
                    self.rest = &self.rest[1..];
                    return Ok(out);
                }
                Some(_) => out.push(self.character()?),
            }
        }
    }

    /// Parses a character constant in single quotes into its code point.
    pub(crate) fn quoted_character(&mut self) -> Result<Value, String> {
        self.rest = &self.rest[1..];
        let c = self.character()?;
        match self.eat("'") {
            true => Ok(Value::Int(i64::from(u32::from(c)))),
            false => Err("malformed character constant".to_owned()),
        }
    }

    /// Parses one character or escape sequence.
    fn character(&mut self) -> Result<char, String> {
        let mut characters = self.rest.chars();
        let first = characters.next().ok_or("unterminated character constant")?;
        if first != '\\' {
            self.rest = characters.as_str();
            return Ok(first);
        }
        let escape = characters.next().ok_or("unterminated escape")?;
        self.rest = characters.as_str();
        let digits = match escape {
            'x' => 2,
            'u' => 4,
            'U' => 8,
            'a' => return Ok('\u{7}'),
            'b' => return Ok('\u{8}'),
            'f' => return Ok('\u{c}'),
            'v' => return Ok('\u{b}'),
            'n' => return Ok('\n'),
            'r' => return Ok('\r'),
            't' => return Ok('\t'),
            '\\' | '"' | '\'' => return Ok(escape),
            _ => return Err(format!("unknown escape \\{escape}")),
        };
        let taken = self.rest.get(..digits).ok_or("truncated escape sequence")?;
        let code = u32::from_str_radix(taken, 16).ok().and_then(char::from_u32);
        self.rest = &self.rest[digits..];
        code.ok_or_else(|| format!("bad escape \\{escape}{taken}"))
    }
}
