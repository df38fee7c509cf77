//! Replacement of the scalar values of a document. Keys are never replaced.

use std::rc::Rc;

use super::ParseFailure;
use super::events::{Event, EventKind, EventParser};
use super::tree::{Document, Node, Value};

/// A callback that returns the new text of a scalar, given the nearest key and the current text.
/// Returns `None` if the scalar consists only of empty variables.
type Rewrite<'a> = &'a mut dyn FnMut(&str, &str) -> Result<Option<String>, String>;

impl Document {
    /// Replaces the text of each scalar value. A value that becomes empty is null.
    pub(in crate::config) fn rewrite(&mut self, rewrite: Rewrite<'_>) -> Result<(), ParseFailure> {
        if let Some(root) = &mut self.root {
            *root = rewrite_node("", root, rewrite)?;
        }
        Ok(())
    }
}

fn rewrite_node(
    key: &str,
    node: &Rc<Node>,
    rewrite: Rewrite<'_>,
) -> Result<Rc<Node>, ParseFailure> {
    let value = match &node.value {
        Value::Null | Value::EmptyVariable(_) | Value::MergeKey => return Ok(Rc::clone(node)),
        Value::Text(text) => match rewrite(key, text) {
            Ok(Some(new)) if new.is_empty() && !text.is_empty() => Value::Null,
            Ok(Some(new)) => Value::Text(new),
            Ok(None) => Value::EmptyVariable(text.clone()),
            Err(cause) => return Err(ParseFailure::new(cause, node.position)),
        },
        Value::List(items) => {
            let items = items.iter().map(|item| rewrite_node(key, item, rewrite));
            Value::List(items.collect::<Result<_, _>>()?)
        }
        Value::Mapping(entries) => {
            let entries = entries.iter().map(|(key, value)| {
                let name = if let Value::Text(name) = &key.value { name.as_str() } else { "" };
                rewrite_node(name, value, rewrite).map(|value| (Rc::clone(key), value))
            });
            Value::Mapping(entries.collect::<Result<_, _>>()?)
        }
    };
    Ok(Rc::new(Node { value, position: node.position }))
}

/// Returns `yaml` with each scalar value replaced for which `replace` returns a new text. The rest
/// of the document keeps its layout.
pub(in crate::config) fn replace_values(
    yaml: &str,
    replace: &dyn Fn(&str) -> Option<String>,
) -> Result<String, ParseFailure> {
    let (mut parser, mut output, mut copied) =
        (EventParser::new(yaml.as_bytes()), String::new(), 0);
    // For each open collection: `None` for a list, or whether a mapping's latest node is a key.
    let mut open: Vec<Option<bool>> = Vec::new();
    loop {
        let Event { kind, span, .. } = parser.next_event()?;
        if !matches!(kind, EventKind::End)
            && let Some(Some(is_key)) = open.last_mut()
        {
            *is_key = !*is_key;
        }
        match kind {
            EventKind::Scalar { text, .. } if open.last() != Some(&Some(true)) => {
                let Some(new) = replace(&text) else { continue };
                output.push_str(&yaml[copied..span.start]);
                output.push_str(&serde_json::Value::from(new).to_string());
                // The span of a block scalar includes its final line break.
                copied = span.start + yaml[span].trim_end().len();
            }
            EventKind::ListStart => open.push(None),
            EventKind::MappingStart => open.push(Some(false)),
            EventKind::End => open.truncate(open.len().saturating_sub(1)),
            EventKind::StreamEnd => return Ok(output + &yaml[copied..]),
            _ => {}
        }
    }
}
