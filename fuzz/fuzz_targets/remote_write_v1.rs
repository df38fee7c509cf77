//! Fuzzes the remote write 1.0 decoder. See `varve_fuzz::wire`.
#![no_main]
libfuzzer_sys::fuzz_target!(|bytes: &[u8]| varve_fuzz::wire::remote_write_v1(bytes));
