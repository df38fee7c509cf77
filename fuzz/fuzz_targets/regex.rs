//! Fuzzes regex label matchers. See `varve_fuzz::promql::regex`.
#![no_main]
libfuzzer_sys::fuzz_target!(|bytes: &[u8]| varve_fuzz::promql::regex(bytes));
