//! Activates the failpoints of a test build.

use varve_runtime::{configure_failpoints_from_env, failpoint};

/// Configures the failpoints in `VARVE_FAILPOINTS`. With `next-release=return`, the process acts as
/// a later release that supports one more cluster format.
pub(crate) fn configure() -> Result<(), String> {
    configure_failpoints_from_env()?;
    failpoint!("next-release", |_| {
        varve_model::format::support_test_format();
        Ok(())
    });
    Ok(())
}
