//! A safe interface to the event parser of libyaml.

#![expect(unsafe_code, reason = "libyaml has only a C-style interface")]

use std::ffi::CStr;
use std::marker::PhantomData;
use std::mem::MaybeUninit;
use std::ops::Range;

use libyaml_rs as sys;

use super::{ParseFailure, Position};

/// One step of a depth-first walk through a YAML stream.
pub(super) struct Event {
    pub(super) kind: EventKind,
    /// The anchor that the node defines.
    pub(super) anchor: Option<String>,
    pub(super) position: Position,
    /// The byte offsets of the event, if the input is UTF-8 without a byte order mark.
    pub(super) span: Range<usize>,
}

pub(super) enum EventKind {
    Scalar {
        text: String,
        tag: Option<String>,
        style: Style,
    },
    Alias(String),
    ListStart,
    MappingStart,
    /// The end of the innermost list or mapping.
    End,
    /// The start of the stream, or the start or end of a document.
    Boundary,
    StreamEnd,
}

/// The notation of a scalar.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    Plain,
    DoubleQuoted,
    Other,
}

/// A parser of one input.
pub(super) struct EventParser<'a> {
    /// The parser points to itself, so it stays at one heap address until it is dropped.
    raw: *mut sys::yaml_parser_t,
    input: PhantomData<&'a [u8]>,
}

impl<'a> EventParser<'a> {
    pub(super) fn new(input: &'a [u8]) -> Self {
        let raw = Box::into_raw(Box::<sys::yaml_parser_t>::new_uninit()).cast();
        // SAFETY: `raw` points to memory for one parser, and `input` outlives the parser.
        unsafe {
            assert!(sys::yaml_parser_initialize(raw).ok, "initialization only allocates");
            sys::yaml_parser_set_input_string(raw, input.as_ptr(), input.len() as u64);
        }
        Self { raw, input: PhantomData }
    }

    /// Returns the next event. After an error or the end of the stream, returns `StreamEnd`.
    pub(super) fn next_event(&mut self) -> Result<Event, ParseFailure> {
        let mut event = MaybeUninit::uninit();
        // SAFETY: The parser is initialized. A successful call initializes the event, which is
        // deleted once, after its strings have been copied.
        unsafe {
            if !sys::yaml_parser_parse(self.raw, event.as_mut_ptr()).ok {
                return Err(self.failure());
            }
            let copy = copy_event(event.assume_init_ref());
            sys::yaml_event_delete(event.as_mut_ptr());
            Ok(copy)
        }
    }

    fn failure(&self) -> ParseFailure {
        // SAFETY: The parser is initialized, and its messages are null or static C strings.
        let (parser, problem, context) = unsafe {
            let parser = &*self.raw;
            (parser, copy_string(parser.problem.cast()), copy_string(parser.context.cast()))
        };
        let problem = problem.unwrap_or_else(|| "invalid YAML".to_owned());
        if parser.error == sys::YAML_READER_ERROR {
            let cause = format!("{problem} at byte {}", parser.problem_offset);
            return ParseFailure { cause, position: None };
        }
        let start = position(parser.context_mark);
        let context = context.map(|context| format!(" ({context} from line {})", start.line));
        ParseFailure::new(problem + &context.unwrap_or_default(), position(parser.problem_mark))
    }
}

impl Drop for EventParser<'_> {
    fn drop(&mut self) {
        // SAFETY: `new` allocated and initialized the parser, and nothing uses it afterward.
        unsafe {
            sys::yaml_parser_delete(self.raw);
            drop(Box::from_raw(self.raw.cast::<MaybeUninit<sys::yaml_parser_t>>()));
        }
    }
}

fn position(mark: sys::yaml_mark_t) -> Position {
    Position { line: mark.line + 1, column: mark.column + 1 }
}

/// # Safety
/// `event` must come from `yaml_parser_parse` and must not have been deleted.
unsafe fn copy_event(event: &sys::yaml_event_t) -> Event {
    // SAFETY: The event type selects the union field. A scalar's value has `length` bytes, and all
    // other strings are null or end with a zero byte.
    let (kind, anchor) = unsafe {
        match event.type_ {
            sys::YAML_SCALAR_EVENT => {
                let scalar = &event.data.scalar;
                let bytes = std::slice::from_raw_parts(scalar.value, scalar.length as usize);
                let text = String::from_utf8_lossy(bytes).into_owned();
                let style = match scalar.style {
                    sys::YAML_PLAIN_SCALAR_STYLE => Style::Plain,
                    sys::YAML_DOUBLE_QUOTED_SCALAR_STYLE => Style::DoubleQuoted,
                    _ => Style::Other,
                };
                let tag = copy_string(scalar.tag);
                (EventKind::Scalar { text, tag, style }, copy_string(scalar.anchor))
            }
            sys::YAML_ALIAS_EVENT => {
                (EventKind::Alias(copy_string(event.data.alias.anchor).unwrap_or_default()), None)
            }
            sys::YAML_SEQUENCE_START_EVENT => {
                (EventKind::ListStart, copy_string(event.data.sequence_start.anchor))
            }
            sys::YAML_MAPPING_START_EVENT => {
                (EventKind::MappingStart, copy_string(event.data.mapping_start.anchor))
            }
            sys::YAML_SEQUENCE_END_EVENT | sys::YAML_MAPPING_END_EVENT => (EventKind::End, None),
            sys::YAML_STREAM_END_EVENT | sys::YAML_NO_EVENT => (EventKind::StreamEnd, None),
            _ => (EventKind::Boundary, None),
        }
    };
    let span = event.start_mark.index as usize..event.end_mark.index as usize;
    Event { kind, anchor, position: position(event.start_mark), span }
}

/// # Safety
/// `text` must be null or point to a string that ends with a zero byte.
unsafe fn copy_string(text: *const u8) -> Option<String> {
    // SAFETY: The caller guarantees the terminator.
    (!text.is_null()).then(|| unsafe { CStr::from_ptr(text.cast()) }.to_string_lossy().into_owned())
}
