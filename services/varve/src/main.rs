//! The entry point of the `varve` binary.

use std::process::ExitCode;

fn main() -> ExitCode {
    disable_error_backtraces();
    varve::main()
}

/// Prevents libraries from capturing backtraces for their errors, because a CPU profile must not
/// interrupt the unwinder. `RUST_BACKTRACE` still applies to panics.
#[expect(
    unsafe_code,
    reason = "only this variable disables the backtraces of the standard library"
)]
fn disable_error_backtraces() {
    // SAFETY: `main` calls this function first, so the process has no other thread.
    unsafe { std::env::set_var("RUST_LIB_BACKTRACE", "0") };
}
