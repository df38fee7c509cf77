//! Encodes a profile in the format of `go tool pprof`.
//!
//! The encoder of the `pprof` crate needs a second protobuf library, so the fields of
//! `profile.proto` that Varve uses are declared here.

use std::collections::HashMap;
use std::io::{self, Write};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use flate2::Compression;
use flate2::write::GzEncoder;
use pprof::{Report, Symbol};
use prost::Message;

use super::sampling::FREQUENCY;

/// The functions to which a signal handler returns. The `pprof` crate removes only one caller of its
/// handler, which can be the wrapper of that handler.
const SIGNAL_TRAMPOLINES: &[&str] = &["__restore_rt", "__kernel_rt_sigreturn", "_sigtramp"];

/// A profile. All strings in it are indexes into `string_table`.
#[derive(Message)]
struct Profile {
    #[prost(message, repeated, tag = "1")]
    sample_type: Vec<ValueType>,
    #[prost(message, repeated, tag = "2")]
    sample: Vec<Sample>,
    #[prost(message, repeated, tag = "4")]
    location: Vec<Location>,
    #[prost(message, repeated, tag = "5")]
    function: Vec<Function>,
    #[prost(string, repeated, tag = "6")]
    string_table: Vec<String>,
    #[prost(int64, tag = "9")]
    time_nanos: i64,
    #[prost(int64, tag = "10")]
    duration_nanos: i64,
    #[prost(message, optional, tag = "11")]
    period_type: Option<ValueType>,
    #[prost(int64, tag = "12")]
    period: i64,
}

#[derive(Clone, Copy, Message)]
struct ValueType {
    #[prost(uint64, tag = "1")]
    kind: u64,
    #[prost(uint64, tag = "2")]
    unit: u64,
}

#[derive(Message)]
struct Sample {
    /// The stack, innermost function first.
    #[prost(uint64, repeated, tag = "1")]
    location_id: Vec<u64>,
    /// One value per sample type.
    #[prost(int64, repeated, tag = "2")]
    value: Vec<i64>,
}

#[derive(Message)]
struct Location {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(message, repeated, tag = "4")]
    line: Vec<Line>,
}

#[derive(Message)]
struct Line {
    #[prost(uint64, tag = "1")]
    function_id: u64,
    /// The line number, or 0 if the binary has no line tables.
    #[prost(int64, tag = "2")]
    number: i64,
}

#[derive(Message)]
struct Function {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "2")]
    name: u64,
    #[prost(uint64, tag = "4")]
    filename: u64,
}

/// The IDs of the functions and locations in a profile.
#[derive(Default)]
struct Ids<'a> {
    /// Function IDs by symbol name and source file.
    functions: HashMap<(&'a [u8], Option<&'a Path>), u64>,
    /// Location IDs by function ID and line number.
    locations: HashMap<(u64, u32), u64>,
}

impl Profile {
    fn add_string(&mut self, text: String) -> u64 {
        self.string_table.push(text);
        self.string_table.len() as u64 - 1
    }

    fn value_type(&mut self, kind: &str, unit: &str) -> ValueType {
        ValueType { kind: self.add_string(kind.to_owned()), unit: self.add_string(unit.to_owned()) }
    }

    /// Returns the ID of a symbol's location. Adds the location and its function if they are new.
    fn location_id<'a>(&mut self, ids: &mut Ids<'a>, symbol: &'a Symbol) -> u64 {
        let file = symbol.filename.as_deref();
        let function_id = *ids.functions.entry((symbol.raw_name(), file)).or_insert_with(|| {
            let (id, name) = (self.function.len() as u64 + 1, self.add_string(symbol.name()));
            let filename = file.map_or(0, |file| self.add_string(file.display().to_string()));
            self.function.push(Function { id, name, filename });
            id
        });
        *ids.locations.entry((function_id, symbol.lineno())).or_insert_with(|| {
            let id = self.location.len() as u64 + 1;
            let line = Line { function_id, number: symbol.lineno().into() };
            self.location.push(Location { id, line: vec![line] });
            id
        })
    }
}

/// Returns the gzip-compressed profile.
pub(super) fn encode(report: &Report) -> io::Result<Vec<u8>> {
    let nanos = |time: Duration| i64::try_from(time.as_nanos()).unwrap_or(i64::MAX);
    let period = 1_000_000_000 / i64::from(FREQUENCY);
    let mut profile = Profile {
        // The format requires the first string to be empty.
        string_table: vec![String::new()],
        time_nanos: nanos(report.timing.start_time.duration_since(UNIX_EPOCH).unwrap_or_default()),
        duration_nanos: nanos(report.timing.duration),
        period,
        ..Profile::default()
    };
    let cpu = profile.value_type("cpu", "nanoseconds");
    profile.sample_type = vec![profile.value_type("samples", "count"), cpu];
    profile.period_type = Some(cpu);
    let mut ids = Ids::default();
    for (stack, count) in &report.data {
        let symbols = stack.frames.iter().flatten().skip_while(|symbol| is_profiler(symbol));
        let location_id = symbols.map(|symbol| profile.location_id(&mut ids, symbol)).collect();
        let count = *count as i64;
        profile.sample.push(Sample { location_id, value: vec![count, count * period] });
    }
    let mut compressed = GzEncoder::new(Vec::new(), Compression::default());
    compressed.write_all(&profile.encode_to_vec())?;
    compressed.finish()
}

/// Returns whether a function belongs to the code that takes a sample. It precedes the interrupted
/// function in every stack.
fn is_profiler(symbol: &Symbol) -> bool {
    let name = symbol.name();
    name.contains("backtrace::") || name.contains("pprof::") || SIGNAL_TRAMPOLINES.contains(&&*name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_of_a_function_has_one_location() {
        let symbols = [("a.rs", 7), ("a.rs", 9), ("b.rs", 7), ("a.rs", 7)].map(|(file, line)| {
            let (name, filename) = (Some(b"poll".to_vec()), Some(file.into()));
            Symbol { name, addr: None, lineno: Some(line), filename }
        });
        let (mut profile, mut ids) = (Profile::default(), Ids::default());
        assert_eq!(symbols.each_ref().map(|s| profile.location_id(&mut ids, s)), [1, 2, 3, 1]);

        let lines = profile.location.iter().flat_map(|location| &location.line);
        let lines: Vec<_> = lines.map(|line| (line.function_id, line.number)).collect();
        assert_eq!(lines, [(1, 7), (1, 9), (2, 7)]);
        assert_eq!(profile.string_table[profile.function[1].filename as usize], "b.rs");
    }
}
