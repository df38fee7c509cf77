//! A serde deserializer for the tree of a document.
//!
//! The target type decides how a scalar is read. Null is an empty string, list or mapping.

use std::cell::Cell;
use std::rc::Rc;
use std::slice::Iter;

use serde::de::value::{Error, StrDeserializer};
use serde::de::{DeserializeSeed, Deserializer, Error as _, MapAccess, SeqAccess, Visitor};
use serde::forward_to_deserialize_any;

use super::tree::{Document, Entry, Node, Value};
use super::{ParseFailure, Position, scalar};
use crate::config::yaml::Consumer;

/// Passes the document to `consume`, unless the document is empty.
pub(in crate::config) fn deserialize(
    document: &Document,
    consume: Consumer<'_>,
) -> Result<(), ParseFailure> {
    let Some(node) = &document.root else { return Ok(()) };
    let failed_at = Cell::new(None);
    let root = NodeDeserializer { node, failed_at: &failed_at };
    let result = consume(&mut <dyn erased_serde::Deserializer<'_>>::erase(root));
    result.map_err(|e| ParseFailure::new(e.to_string(), failed_at.get().unwrap_or(node.position)))
}

#[derive(Clone, Copy)]
struct NodeDeserializer<'a> {
    node: &'a Node,
    /// The position of the innermost node that failed to deserialize.
    failed_at: &'a Cell<Option<Position>>,
}

impl<'a> NodeDeserializer<'a> {
    fn child<'de, S: DeserializeSeed<'de>>(
        self,
        node: &'a Node,
        seed: S,
    ) -> Result<S::Value, Error> {
        let Self { failed_at, .. } = self;
        let result = seed.deserialize(Self { node, failed_at });
        result.inspect_err(|_| failed_at.set(failed_at.get().or(Some(node.position))))
    }

    fn scalar<T>(self, expected: &str, parse: impl Fn(&'a str) -> Option<T>) -> Result<T, Error> {
        self.node
            .text()
            .and_then(parse)
            .ok_or_else(|| Error::custom(format!("expected {expected}")))
    }

    fn integer<T: TryFrom<i128>>(self, expected: &str) -> Result<T, Error> {
        let expected = match self.node.text().is_some_and(scalar::may_separate_thousands) {
            true => "a whole number without a decimal point or thousands separators",
            false => expected,
        };
        self.scalar(expected, |text| scalar::integer(text)?.try_into().ok())
    }

    fn entries(self, entries: &'a [Entry]) -> Entries<'a> {
        Entries { parent: self, entries: entries.iter(), value: self.node }
    }
}

macro_rules! deserialize_integers {
    ($expected:literal: $($method:ident => $visit:ident),*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            visitor.$visit(self.integer($expected)?)
        }
    )*};
}

impl<'de> Deserializer<'de> for NodeDeserializer<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match &self.node.value {
            Value::Null | Value::EmptyVariable(_) => visitor.visit_unit(),
            Value::Text(_) | Value::MergeKey => self.deserialize_str(visitor),
            Value::List(_) => self.deserialize_seq(visitor),
            Value::Mapping(_) => self.deserialize_map(visitor),
        }
    }

    forward_to_deserialize_any! {
        i128 u128 char bytes byte_buf unit unit_struct tuple tuple_struct ignored_any
    }

    deserialize_integers! {
        "a non-negative whole number within the range of this setting":
        deserialize_u8 => visit_u8, deserialize_u16 => visit_u16,
        deserialize_u32 => visit_u32, deserialize_u64 => visit_u64
    }

    deserialize_integers! {
        "a whole number":
        deserialize_i8 => visit_i8, deserialize_i16 => visit_i16,
        deserialize_i32 => visit_i32, deserialize_i64 => visit_i64
    }

    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_f64(visitor)
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_f64(self.scalar("a number", scalar::float)?)
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(self.scalar("true or false", scalar::boolean)?)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_str(self.scalar("a string", Some)?)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match &self.node.value {
            Value::Null => visitor.visit_none(),
            // The fallback could be a shorter retention period, or no authentication.
            Value::EmptyVariable(written) => Err(Error::custom(format!(
                "{written} is empty (write ${{NAME:-}} to let an empty variable unset this setting)"
            ))),
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let items = match &self.node.value {
            Value::List(items) => items.as_slice(),
            Value::Null | Value::EmptyVariable(_) => &[],
            _ => return Err(Error::custom("expected a list")),
        };
        visitor.visit_seq(Items { parent: self, items: items.iter() })
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match &self.node.value {
            Value::Mapping(entries) => visitor.visit_map(self.entries(entries)),
            Value::Null | Value::EmptyVariable(_) => visitor.visit_map(self.entries(&[])),
            _ => Err(Error::custom("expected a mapping")),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_map(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_enum(StrDeserializer::new(self.scalar("a string", Some)?))
    }
}

struct Items<'a> {
    parent: NodeDeserializer<'a>,
    items: Iter<'a, Rc<Node>>,
}

impl<'de> SeqAccess<'de> for Items<'_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        // Like Prometheus, skip empty items. Commenting out a rule often leaves its dash behind.
        let item = self.items.find(|item| !item.is_null());
        item.map(|item| self.parent.child(item, seed)).transpose()
    }
}

struct Entries<'a> {
    parent: NodeDeserializer<'a>,
    entries: Iter<'a, Entry>,
    /// The value of the most recent key.
    value: &'a Node,
}

impl<'de> MapAccess<'de> for Entries<'_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        // Like Prometheus, skip entries whose key is null.
        let Some((key, value)) = self.entries.find(|(key, _)| !key.is_null()) else {
            return Ok(None);
        };
        self.value = value;
        self.parent.child(key, seed).map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        self.parent.child(self.value, seed)
    }
}
