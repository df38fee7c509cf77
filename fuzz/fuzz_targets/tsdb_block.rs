//! Fuzzes the reader for Prometheus TSDB blocks. See `varve_fuzz::tsdb_block`.
#![no_main]
libfuzzer_sys::fuzz_target!(|bytes: &[u8]| varve_fuzz::tsdb_block::block(bytes));
