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
}
