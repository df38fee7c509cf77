//! Descriptions of renamed configuration keys, which keep old configuration files working.

/// A configuration key that was renamed but is still accepted.
#[derive(Clone, Copy, Debug)]
pub struct DeprecatedKey {
    /// Path of the section that contains the key, such as `bucket.client`. `[]` matches any list
    /// element, as in `federation.clusters[]`, and `*` matches any map key, as in `tenants.*`.
    pub section: &'static str,
    /// The deprecated name.
    pub old: &'static str,
    /// The current name, in the same section.
    pub new: &'static str,
    /// The conversion from a value of the old key to a value of the new key.
    pub conversion: Conversion,
}

/// A conversion from the value of a deprecated key to the value of its replacement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conversion {
    /// The value is used as it is.
    Unchanged,
    /// The old value is a bare number in the given unit, such as `ms`.
    AppendUnit(&'static str),
    /// The old value is a Boolean that selects one of two numbers.
    BoolToNumber {
        /// The new value for `true`.
        if_true: u64,
        /// The new value for `false`.
        if_false: u64,
    },
}
