//! A pointer that hides the fields of a large type from the compiler.

use std::borrow::Borrow;
use std::ops::Deref;
use std::sync::Arc;

/// A shared pointer like [`Arc`], which is `Send` and `Sync` regardless of the fields of `T`.
///
/// For each `#[async_trait]` method, rustc proves again that all types that are reachable from
/// `self` are `Sync`. That takes up to half a second per method if a role or a foyer cache is
/// reachable. The proof ends at this pointer, for the price of one indirect call per access.
/// See docs/development/builds.md.
pub struct Opaque<T>(Arc<dyn Borrow<T> + Send + Sync>);

impl<T: Send + Sync + 'static> Opaque<T> {
    /// Moves `value` to the heap.
    pub fn new(value: T) -> Self {
        Self(Arc::new(value))
    }
}

impl<T> Clone for Opaque<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Deref for Opaque<T> {
    type Target = T;

    fn deref(&self) -> &T {
        (*self.0).borrow()
    }
}
