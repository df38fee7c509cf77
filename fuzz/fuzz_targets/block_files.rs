//! Fuzzes the block reader with corrupted files. See `varve_fuzz::block`.
#![no_main]
libfuzzer_sys::fuzz_target!(|bytes: &[u8]| varve_fuzz::block::files(bytes));
