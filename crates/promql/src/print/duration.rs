//! Formats durations as text.
//!
//! A standalone literal is always printed with units. A literal inside a duration expression is
//! printed as it was written.
//!
//! Prometheus drops redundant signs. After `offset`, however, the signs determine whether a
//! following operator belongs to the duration, as in `offset +(5m) + 1` and `offset ++5m + 3m`.
//! This printer keeps the signs in such cases.

use std::fmt::{self, Display, Formatter};

use super::{sign, write_number};
use crate::ast::{DurationExpr, DurationKind};
use crate::parse::format_duration_ms;

impl Display for DurationExpr {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.literal_ms() {
            // A literal below one millisecond would print as `0s`, which the parser rejects.
            None | Some(0) => write_part(f, self),
            Some(ms) => f.write_str(&format_duration_ms(ms)),
        }
    }
}

/// A wrapper that formats the duration of an `offset` modifier.
///
/// If the duration starts with a parenthesis or two signs, the parser treats subsequent operators
/// as part of the duration. Otherwise, the duration ends before the first operator.
pub(super) struct Offset<'a>(pub(super) &'a DurationExpr);

impl Offset<'_> {
    /// Returns whether subsequent operators would be parsed as part of the duration.
    pub(super) fn is_open(&self) -> bool {
        use DurationKind::{Binary, Literal, Max, Min, Paren, Range, Step, Unary};
        match &self.0.kind {
            Literal { .. } | Step | Range | Min(..) | Max(..) => false,
            Unary(_, operand) => matches!(operand.kind, Unary(..) | Binary(..)),
            Binary(..) | Paren(_) => true,
        }
    }
}

impl Display for Offset<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let text = self.0.to_string();
        if self.is_open() && !text.starts_with('(') {
            let signs = text.bytes().take_while(|b| matches!(b, b'+' | b'-')).count();
            f.write_str(&"+".repeat(2_usize.saturating_sub(signs)))?;
        }
        f.write_str(&text)
    }
}

fn write_part(f: &mut Formatter<'_>, d: &DurationExpr) -> fmt::Result {
    let call = |f: &mut Formatter<'_>, name: &str, a: &DurationExpr, b: &DurationExpr| {
        write!(f, "{name}(")?;
        write_part(f, a)?;
        f.write_str(", ")?;
        write_part(f, b)?;
        f.write_str(")")
    };
    match &d.kind {
        DurationKind::Literal { seconds, unit } => write_number(f, *seconds, *unit),
        DurationKind::Step => f.write_str("step()"),
        DurationKind::Range => f.write_str("range()"),
        DurationKind::Min(a, b) => call(f, "min_of", a, b),
        DurationKind::Max(a, b) => call(f, "max_of", a, b),
        DurationKind::Unary(op, a) => {
            f.write_str(sign(*op))?;
            write_part(f, a)
        }
        DurationKind::Binary(op, a, b) => {
            write_part(f, a)?;
            write!(f, " {} ", op.as_str())?;
            write_part(f, b)
        }
        DurationKind::Paren(a) => {
            f.write_str("(")?;
            write_part(f, a)?;
            f.write_str(")")
        }
    }
}
