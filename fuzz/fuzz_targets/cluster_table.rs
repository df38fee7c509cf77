//! Fuzzes the cluster table decoder. See `varve_fuzz::cluster`.
#![no_main]
libfuzzer_sys::fuzz_target!(|bytes: &[u8]| varve_fuzz::cluster::table(bytes));
