//! The tree of a document, with aliases and merge keys resolved.

use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::dialect::normalize;
use super::events::{Event, EventKind, EventParser, Style};
use super::{ParseFailure, Position};

/// Maximum nesting of lists and mappings in the input.
pub(super) const MAX_DEPTH: usize = 64;
/// Maximum size of a document with all aliases expanded, in bytes. Each node counts as
/// [`NODE_OVERHEAD`] plus the length of its text.
const MAX_EXPANDED_SIZE: usize = 128 << 20;
const NODE_OVERHEAD: usize = 96;

/// The first document of a YAML stream.
pub(in crate::config) struct Document {
    /// The top-level node, or `None` if the document is empty.
    pub(super) root: Option<Rc<Node>>,
    /// The position of any content after the document.
    pub(in crate::config) trailing_content: Option<Position>,
}

pub(super) struct Node {
    pub(super) value: Value,
    pub(super) position: Position,
}

pub(super) enum Value {
    Null,
    /// A value that consists only of empty variables, as it was written. It equals null, except that
    /// it cannot leave an optional setting unset.
    EmptyVariable(String),
    Text(String),
    /// An unquoted `<<`. As a key, it merges other mappings into its own.
    MergeKey,
    List(Vec<Rc<Node>>),
    /// Keys and values. The keys are distinct scalars.
    Mapping(Vec<Entry>),
}

pub(super) type Entry = (Rc<Node>, Rc<Node>);

impl Node {
    /// Returns the text of a scalar, which is empty for null.
    pub(super) fn text(&self) -> Option<&str> {
        match &self.value {
            Value::Null | Value::EmptyVariable(_) => Some(""),
            Value::Text(text) => Some(text),
            Value::MergeKey => Some("<<"),
            Value::List(_) | Value::Mapping(_) => None,
        }
    }

    pub(super) fn is_null(&self) -> bool {
        matches!(self.value, Value::Null | Value::EmptyVariable(_))
    }
}

/// Returns the approximate memory of a YAML stream with all aliases expanded, in bytes. Counting
/// stops at the first syntax error, and as soon as the result exceeds `limit`.
pub fn expanded_size(yaml: &str, limit: usize) -> usize {
    let input = normalize(without_bom(yaml.as_bytes()));
    let mut builder = TreeBuilder::new(&input, limit);
    while let Ok(Some(_)) = builder.next_node(0) {}
    builder.size
}

fn without_bom(input: &[u8]) -> &[u8] {
    input.strip_prefix("\u{feff}".as_bytes()).unwrap_or(input)
}

impl Document {
    /// Parses the first document of `input`, which is UTF-8, or UTF-16 with a byte order mark.
    pub(in crate::config) fn parse(input: &[u8]) -> Result<Self, ParseFailure> {
        let input = normalize(without_bom(input));
        let mut builder = TreeBuilder::new(&input, MAX_EXPANDED_SIZE);
        let root = builder.next_node(0)?.map(|subtree| subtree.node);
        let trailing_content = loop {
            match builder.next_node(0) {
                Ok(None) => break None,
                Ok(Some(Subtree { node, .. })) if node.is_null() => {}
                Ok(Some(Subtree { node, .. })) => break Some(node.position),
                Err(ParseFailure { position: Some(position), .. }) => break Some(position),
                Err(failure) => return Err(failure),
            }
        };
        Ok(Self { root: root.filter(|root| !root.is_null()), trailing_content })
    }
}

/// A node and its dimensions with all aliases expanded.
#[derive(Clone)]
struct Subtree {
    node: Rc<Node>,
    size: usize,
    height: usize,
}

struct TreeBuilder<'a> {
    parser: EventParser<'a>,
    anchors: HashMap<String, Subtree>,
    /// The expanded size of the nodes read so far.
    size: usize,
    max_size: usize,
}

impl<'a> TreeBuilder<'a> {
    fn new(input: &'a [u8], max_size: usize) -> Self {
        Self { parser: EventParser::new(input), anchors: HashMap::new(), size: 0, max_size }
    }

    /// Reads the next node. Returns `None` at the end of the enclosing collection or the stream.
    fn next_node(&mut self, depth: usize) -> Result<Option<Subtree>, ParseFailure> {
        let size_before = self.size;
        loop {
            let Event { kind, anchor, position, .. } = self.parser.next_event()?;
            let (value, height) = match kind {
                EventKind::Boundary => continue,
                EventKind::End | EventKind::StreamEnd => return Ok(None),
                EventKind::Alias(name) => {
                    let unknown =
                        || ParseFailure::new(format!("unknown anchor `{name}`"), position);
                    let target = self.anchors.get(&name).cloned().ok_or_else(unknown)?;
                    self.charge(target.size, depth + target.height, position)?;
                    return Ok(Some(target));
                }
                EventKind::Scalar { text, tag, style } => {
                    self.charge(NODE_OVERHEAD + text.len(), depth, position)?;
                    (scalar(text, tag.as_deref(), style, position)?, 0)
                }
                EventKind::ListStart | EventKind::MappingStart => {
                    self.charge(NODE_OVERHEAD, depth + 1, position)?;
                    let (mut children, mut height) = (Vec::new(), 0);
                    while let Some(child) = self.next_node(depth + 1)? {
                        height = height.max(child.height);
                        children.push(child.node);
                    }
                    let is_list = matches!(kind, EventKind::ListStart);
                    (if is_list { Value::List(children) } else { mapping(&children)? }, height + 1)
                }
            };
            let node = Rc::new(Node { value, position });
            let subtree = Subtree { node, size: self.size - size_before, height };
            self.anchors.extend(anchor.map(|anchor| (anchor, subtree.clone())));
            return Ok(Some(subtree));
        }
    }

    /// Adds `size` to the size of the document, and enforces the limits.
    fn charge(&mut self, size: usize, depth: usize, at: Position) -> Result<(), ParseFailure> {
        self.size += size;
        let cause = if depth > MAX_DEPTH {
            format!("the document is nested more than {MAX_DEPTH} levels deep")
        } else if self.size > self.max_size {
            let limit = self.max_size >> 20;
            format!("the document needs more than {limit} MiB of memory with its aliases expanded")
        } else {
            return Ok(());
        };
        Err(ParseFailure::new(cause, at))
    }
}

/// Returns the value of a scalar. Only `!!null`, `!!merge` and `!!binary` replace the text.
fn scalar(
    text: String,
    tag: Option<&str>,
    style: Style,
    position: Position,
) -> Result<Value, ParseFailure> {
    let is_implicit = style == Style::Plain && matches!(tag, None | Some("!"));
    Ok(match (tag.and_then(|tag| tag.strip_prefix("tag:yaml.org,2002:")), text.as_str()) {
        (tag, "" | "~" | "null" | "Null" | "NULL") if is_implicit || tag == Some("null") => {
            Value::Null
        }
        (tag, "<<") if is_implicit || tag == Some("merge") => Value::MergeKey,
        (Some("binary"), _) => {
            let bytes = STANDARD.decode(text.split_whitespace().collect::<String>()).ok();
            let invalid = || ParseFailure::new("!!binary must be base64-encoded UTF-8", position);
            Value::Text(bytes.and_then(|bytes| String::from_utf8(bytes).ok()).ok_or_else(invalid)?)
        }
        _ => Value::Text(text),
    })
}

/// Builds a mapping from alternating keys and values. Its own keys take precedence over merged
/// keys, and earlier merged mappings over later ones.
fn mapping(children: &[Rc<Node>]) -> Result<Value, ParseFailure> {
    let (mut entries, mut keys, mut merged) = (Vec::new(), HashSet::new(), &[][..]);
    for [key, value] in children.as_chunks::<2>().0 {
        let not_scalar = || ParseFailure::new("a key must be a single value", key.position);
        let name = key.text().ok_or_else(not_scalar)?;
        if !keys.insert(name) {
            return Err(ParseFailure::new(format!("duplicate key `{name}`"), key.position));
        }
        match (&key.value, &value.value) {
            (Value::MergeKey, Value::List(sources)) => merged = sources.as_slice(),
            (Value::MergeKey, _) => merged = std::slice::from_ref(value),
            _ => entries.push((Rc::clone(key), Rc::clone(value))),
        }
    }
    for source in merged {
        let Value::Mapping(inherited) = &source.value else {
            let cause = "`<<` requires a mapping or a list of mappings";
            return Err(ParseFailure::new(cause, source.position));
        };
        for (key, value) in inherited {
            if key.text().is_some_and(|name| keys.insert(name)) {
                entries.push((Rc::clone(key), Rc::clone(value)));
            }
        }
    }
    Ok(Value::Mapping(entries))
}
