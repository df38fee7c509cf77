//! Go's time and duration types, with the methods that templates can call.

use std::fmt;

use varve_model::date::CivilTime;

use crate::value::Value;

const SECOND: i64 = 1_000_000_000;
const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
const DAYS: [&str; 7] =
    ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];

/// A time in UTC, in nanoseconds since the epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Time(pub(crate) i64);

/// A duration in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Span(pub(crate) i64);

impl Time {
    fn civil(self) -> CivilTime {
        CivilTime::from_unix(self.0.div_euclid(SECOND))
    }

    pub(crate) fn method(self, name: &str, arguments: &[Value]) -> Result<Value, String> {
        let civil = self.civil();
        Ok(match (name, arguments) {
            ("Format", [Value::Text(layout)]) => Value::Text(self.format(layout)),
            ("Add", [Value::Int(ns) | Value::Span(Span(ns))]) => {
                Value::Time(Self(self.0.saturating_add(*ns)))
            }
            ("Sub", [Value::Time(other)]) => Value::Span(Span(self.0.saturating_sub(other.0))),
            ("UTC", []) => Value::Time(self),
            ("Unix", []) => Value::Int(self.0.div_euclid(SECOND)),
            ("UnixMilli", []) => Value::Int(self.0.div_euclid(1_000_000)),
            ("Year", []) => Value::Int(civil.year),
            ("Month", []) => Value::text(MONTHS[civil.month as usize - 1]),
            ("Day", []) => Value::Int(civil.day),
            ("Weekday", []) => Value::text(DAYS[civil.weekday as usize]),
            ("YearDay", []) => Value::Int(civil.day_of_year),
            ("Hour", []) => Value::Int(civil.hour),
            ("Minute", []) => Value::Int(civil.minute),
            ("Second", []) => Value::Int(civil.second),
            ("String", []) => Value::Text(self.to_string()),
            _ => return Err(no_method("time", name, arguments)),
        })
    }

    /// Formats the time like Go. `layout` shows how 2006-01-02 15:04:05 would be formatted.
    fn format(self, layout: &str) -> String {
        let t = self.civil();
        let twelve = (t.hour + 11) % 12 + 1;
        let half = if t.hour < 12 { "AM" } else { "PM" };
        let (month, day) = (MONTHS[t.month as usize - 1], DAYS[t.weekday as usize]);
        // Longer patterns come first, so that the longest match wins.
        let parts: [(&str, String); 31] = [
            ("January", month.to_owned()),
            ("Monday", day.to_owned()),
            ("-07:00", "+00:00".to_owned()),
            ("Z07:00", "Z".to_owned()),
            ("-0700", "+0000".to_owned()),
            ("Z0700", "Z".to_owned()),
            ("2006", format!("{:04}", t.year)),
            ("Jan", month[..3].to_owned()),
            ("Mon", day[..3].to_owned()),
            ("MST", "UTC".to_owned()),
            ("002", format!("{:03}", t.day_of_year)),
            ("-07", "+00".to_owned()),
            ("01", format!("{:02}", t.month)),
            ("02", format!("{:02}", t.day)),
            ("03", format!("{twelve:02}")),
            ("04", format!("{:02}", t.minute)),
            ("05", format!("{:02}", t.second)),
            ("06", format!("{:02}", t.year.rem_euclid(100))),
            ("15", format!("{:02}", t.hour)),
            ("PM", half.to_owned()),
            ("pm", half.to_lowercase()),
            ("_2", format!("{:2}", t.day)),
            ("1", t.month.to_string()),
            ("2", t.day.to_string()),
            ("3", twelve.to_string()),
            ("4", t.minute.to_string()),
            ("5", t.second.to_string()),
            (".9", String::new()),
            (",9", String::new()),
            (".0", String::new()),
            (",0", String::new()),
        ];
        let (mut out, mut rest) = (String::new(), layout);
        while let Some(first) = rest.chars().next() {
            let Some((part, formatted)) = parts.iter().find(|(part, _)| rest.starts_with(part))
            else {
                out.push(first);
                rest = &rest[first.len_utf8()..];
                continue;
            };
            if !matches!(first, '.' | ',') {
                out.push_str(formatted);
                rest = &rest[part.len()..];
                continue;
            }
            // Format fractional seconds. A layout such as `.000` prints exactly that many digits,
            // and `.999` omits trailing zeros.
            let digit = &part[1..];
            let digits = rest[1..].chars().take_while(|c| digit.starts_with(*c)).count();
            let fraction = format!("{:09}", self.0.rem_euclid(SECOND));
            let fraction = &fraction[..digits.min(9)];
            let fraction = if digit == "9" { fraction.trim_end_matches('0') } else { fraction };
            if !fraction.is_empty() {
                out.push(first);
                out.push_str(fraction);
            }
            rest = &rest[1 + digits..];
        }
        out
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.format("2006-01-02 15:04:05.999999999 -0700 MST"))
    }
}

impl Span {
    pub(crate) fn method(self, name: &str, arguments: &[Value]) -> Result<Value, String> {
        let in_unit = |unit: i64| Value::Float(self.0 as f64 / unit as f64);
        Ok(match (name, arguments) {
            ("Hours", []) => in_unit(3_600 * SECOND),
            ("Minutes", []) => in_unit(60 * SECOND),
            ("Seconds", []) => in_unit(SECOND),
            ("Milliseconds", []) => Value::Int(self.0 / 1_000_000),
            ("Round", [Value::Int(unit) | Value::Span(Self(unit))]) if *unit > 0 => {
                let (rest, half) = (self.0 % unit, unit - unit / 2);
                let round_up = if rest.abs() >= half { unit * rest.signum() } else { 0 };
                Value::Span(Self((self.0 - rest).saturating_add(round_up)))
            }
            ("Truncate", [Value::Int(unit) | Value::Span(Self(unit))]) if *unit > 0 => {
                Value::Span(Self(self.0 - self.0 % unit))
            }
            ("String", []) => Value::Text(self.to_string()),
            _ => return Err(no_method("duration", name, arguments)),
        })
    }
}

/// Formats like Go: `25h1m1.5s`, `1µs`, `0s`.
impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ns = self.0.unsigned_abs();
        let sign = if self.0 < 0 { "-" } else { "" };
        // Formats `ns` in `unit`s, without trailing zeros.
        let formatted = |ns: u64, unit: u64| {
            let digits = unit.ilog10() as usize;
            let text = format!("{}.{:0digits$}", ns / unit, ns % unit);
            if unit == 1 {
                ns.to_string()
            } else {
                text.trim_end_matches('0').trim_end_matches('.').to_owned()
            }
        };
        match ns {
            0 => f.write_str("0s"),
            1..1_000 => write!(f, "{sign}{ns}ns"),
            1_000..1_000_000 => write!(f, "{sign}{}µs", formatted(ns, 1_000)),
            1_000_000..1_000_000_000 => write!(f, "{sign}{}ms", formatted(ns, 1_000_000)),
            _ => {
                let (hours, minutes) = (ns / 3_600_000_000_000, ns / 60_000_000_000 % 60);
                let seconds = formatted(ns % 60_000_000_000, 1_000_000_000);
                f.write_str(sign)?;
                if hours > 0 {
                    write!(f, "{hours}h")?;
                }
                if hours > 0 || minutes > 0 {
                    write!(f, "{minutes}m")?;
                }
                write!(f, "{seconds}s")
            }
        }
    }
}

fn no_method(type_name: &str, name: &str, arguments: &[Value]) -> String {
    let types: Vec<_> = arguments.iter().map(Value::type_name).collect();
    format!("{type_name} has no method {name}({})", types.join(", "))
}
