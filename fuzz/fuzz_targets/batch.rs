//! Fuzzes the write batch decoder. See `varve_fuzz::wire`.
#![no_main]
libfuzzer_sys::fuzz_target!(|bytes: &[u8]| varve_fuzz::wire::batch(bytes));
