//! A deserializer adapter that tracks the path of each key and translates deprecated keys.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;

use serde::de::value::StrDeserializer;
use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, Visitor,
};

use super::DeprecatedKey;
use super::suggestion::join;

/// The state shared by all levels of one document.
pub(super) struct Tracker<'a> {
    pub(super) deprecated_keys: &'a [DeprecatedKey],
    /// One warning for each deprecated key in the document.
    pub(super) warnings: RefCell<Vec<String>>,
    /// The innermost value that failed to deserialize.
    pub(super) failed_at: RefCell<Option<KeyPath>>,
}

/// The position of a value in a document.
#[derive(Clone, Default)]
pub(super) struct KeyPath {
    /// The path as the user wrote it, such as `tenants.team-a.retention_rules[0]`.
    pub(super) concrete: String,
    /// The path in the schema, such as `tenants.*.retention_rules[]`.
    pub(super) pattern: String,
}

/// A deserializer or seed, together with the position of the value that it deserializes.
pub(super) struct Tracked<'a, T> {
    inner: T,
    path: KeyPath,
    tracker: &'a Tracker<'a>,
}

impl<'a> Tracker<'a> {
    pub(super) fn new(deprecated_keys: &'a [DeprecatedKey]) -> Self {
        Self { deprecated_keys, warnings: RefCell::default(), failed_at: RefCell::default() }
    }

    /// Wraps the deserializer or seed of the value at `path`.
    pub(super) fn track<T>(&'a self, inner: T, path: KeyPath) -> Tracked<'a, T> {
        Tracked { inner, path, tracker: self }
    }

    /// Records a failure. Errors propagate outward, so the first recorded path is the innermost.
    fn record_failure(&self, path: &KeyPath) {
        self.failed_at.borrow_mut().get_or_insert_with(|| path.clone());
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Tracked<'_, S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<S::Value, D::Error> {
        let Self { inner, path, tracker } = self;
        let result = inner.deserialize(tracker.track(deserializer, path.clone()));
        result.inspect_err(|_| tracker.record_failure(&path))
    }
}

/// Forwards `Deserializer` methods to the inner deserializer with a [`TrackedVisitor`].
macro_rules! forward_deserialize {
    ($($method:ident($($arg:ident: $type:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(
            self,
            $($arg: $type,)*
            visitor: V,
        ) -> Result<V::Value, D::Error> {
            let Self { inner, path, tracker } = self;
            let visitor = TrackedVisitor { inner: visitor, path, tracker, is_map: false };
            inner.$method($($arg,)* visitor)
        }
    )*};
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Tracked<'_, D> {
    type Error = D::Error;

    forward_deserialize! {
        deserialize_any() deserialize_bool() deserialize_char() deserialize_f32() deserialize_f64()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
        deserialize_str() deserialize_string() deserialize_bytes() deserialize_byte_buf()
        deserialize_option() deserialize_unit() deserialize_seq() deserialize_identifier()
        deserialize_ignored_any()
        deserialize_unit_struct(name: &'static str)
        deserialize_newtype_struct(name: &'static str)
        deserialize_tuple(len: usize)
        deserialize_tuple_struct(name: &'static str, len: usize)
        deserialize_struct(name: &'static str, fields: &'static [&'static str])
        deserialize_enum(name: &'static str, variants: &'static [&'static str])
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        let Self { inner, path, tracker } = self;
        inner.deserialize_map(TrackedVisitor { inner: visitor, path, tracker, is_map: true })
    }
}

struct TrackedVisitor<'a, V> {
    inner: V,
    path: KeyPath,
    tracker: &'a Tracker<'a>,
    /// Whether the value is a map with user-defined keys, as opposed to a struct.
    is_map: bool,
}

/// Forwards the `Visitor` methods for scalars. Serde's default methods widen all other scalar
/// types to these.
macro_rules! forward_visit {
    ($($method:ident($($arg:ident: $type:ty)?))*) => {$(
        fn $method<E: Error>(self $(, $arg: $type)?) -> Result<V::Value, E> {
            self.inner.$method($($arg)?)
        }
    )*};
}

impl<'de, V: Visitor<'de>> Visitor<'de> for TrackedVisitor<'_, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.expecting(f)
    }

    forward_visit! {
        visit_bool(v: bool) visit_i64(v: i64) visit_i128(v: i128) visit_u64(v: u64)
        visit_u128(v: u128) visit_f64(v: f64) visit_str(v: &str) visit_bytes(v: &[u8])
        visit_none() visit_unit()
    }

    fn visit_some<D: Deserializer<'de>>(self, inner: D) -> Result<V::Value, D::Error> {
        self.inner.visit_some(self.tracker.track(inner, self.path))
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, inner: D) -> Result<V::Value, D::Error> {
        self.inner.visit_newtype_struct(self.tracker.track(inner, self.path))
    }

    fn visit_enum<A: EnumAccess<'de>>(self, data: A) -> Result<V::Value, A::Error> {
        self.inner.visit_enum(data)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, seq: A) -> Result<V::Value, A::Error> {
        let Self { inner, path, tracker, .. } = self;
        inner.visit_seq(TrackedSeq { inner: seq, path, tracker, index: 0 })
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<V::Value, A::Error> {
        let Self { inner, path, tracker, is_map } = self;
        let keys = Keys {
            section: path,
            tracker,
            is_map,
            seen: BTreeMap::new(),
            current: KeyPath::default(),
        };
        inner.visit_map(TrackedMap { inner: map, keys })
    }
}

struct TrackedSeq<'a, A> {
    inner: A,
    path: KeyPath,
    tracker: &'a Tracker<'a>,
    index: usize,
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for TrackedSeq<'_, A> {
    type Error = A::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, A::Error> {
        let concrete = format!("{}[{}]", self.path.concrete, self.index);
        let pattern = format!("{}[]", self.path.pattern);
        self.index += 1;
        self.inner.next_element_seed(self.tracker.track(seed, KeyPath { concrete, pattern }))
    }
}

struct TrackedMap<'a, A> {
    inner: A,
    keys: Keys<'a>,
}

/// The keys read so far from one mapping.
struct Keys<'a> {
    section: KeyPath,
    tracker: &'a Tracker<'a>,
    is_map: bool,
    /// A map from the current name of each key to the name used in the document, which may be
    /// deprecated.
    seen: BTreeMap<String, String>,
    /// The path of the most recent key.
    current: KeyPath,
}

impl Keys<'_> {
    /// Records a key and returns its current name. Records a warning if the key is deprecated.
    ///
    /// Fails if the mapping contains both a deprecated key and its replacement.
    fn translate(&mut self, written: &str) -> Result<String, String> {
        let KeyPath { concrete, pattern } = &self.section;
        let mut table = self.tracker.deprecated_keys.iter();
        let deprecated = table.find(|key| key.section == pattern.as_str() && key.old == written);
        let name = deprecated.map_or(written, |key| key.new);
        if deprecated.is_some() {
            let (old, new) = (join(concrete, written), join(concrete, name));
            let warning = format!("`{old}` is deprecated; use `{new}` instead");
            self.tracker.warnings.borrow_mut().push(warning);
        }
        self.current = KeyPath {
            concrete: join(concrete, written),
            pattern: join(pattern, if self.is_map { "*" } else { name }),
        };
        match self.seen.insert(name.to_owned(), written.to_owned()) {
            Some(earlier) if earlier != written => {
                let old = join(concrete, if written == name { &earlier } else { written });
                let new = join(concrete, name);
                Err(format!("`{old}` and its replacement `{new}` are both set; remove `{old}`"))
            }
            _ => Ok(name.to_owned()),
        }
    }
}

/// A seed that passes the current name of a key to the inner seed.
struct KeySeed<'k, 'a, S> {
    inner: S,
    keys: &'k mut Keys<'a>,
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for KeySeed<'_, '_, S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<S::Value, D::Error> {
        let written = String::deserialize(deserializer)?;
        let name = self.keys.translate(&written).map_err(D::Error::custom)?;
        self.inner.deserialize(StrDeserializer::new(&name))
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for TrackedMap<'_, A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, A::Error> {
        self.inner.next_key_seed(KeySeed { inner: seed, keys: &mut self.keys })
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        let path = std::mem::take(&mut self.keys.current);
        self.inner.next_value_seed(self.keys.tracker.track(seed, path))
    }
}
