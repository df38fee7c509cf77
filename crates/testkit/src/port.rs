//! Chooses ports for the servers that tests start.
//!
//! A server binds its port some time after the test has chosen the port, and again after a restart.
//! Concurrent test processes therefore take their ports from separate blocks. A process reserves a
//! block by binding the block's first port until the process exits.

use std::net::TcpListener;
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

/// The lowest port of the first block. All blocks are below Linux's ephemeral range, so no outgoing
/// connection can take a port.
const FIRST_PORT: u16 = 10_000;
const BLOCKS: u16 = 400;
const PORTS_PER_BLOCK: u16 = 50;

/// Returns a free loopback port that no other call returns, in this or any concurrent process.
///
/// # Panics
/// Panics if all blocks of ports are reserved.
pub fn free_port() -> u16 {
    static UNUSED: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut unused = UNUSED.lock().unwrap_or_else(PoisonError::into_inner);
    loop {
        match unused.find(|&port| bind(port).is_some()) {
            Some(port) => return port,
            None => *unused = reserve_block(),
        }
    }
}

fn reserve_block() -> Range<u16> {
    // Start at another block in each process, so that a port is rarely reused at once.
    let start = (std::process::id() % u32::from(BLOCKS)) as u16;
    let blocks = (start..BLOCKS).chain(0..start);
    let reserve = |port| Some((port, bind(port)?));
    let reserved = blocks.map(|block| FIRST_PORT + block * PORTS_PER_BLOCK).find_map(reserve);
    let (first, reservation) = reserved.expect("find an unreserved block of ports");
    std::mem::forget(reservation);
    first + 1..first + PORTS_PER_BLOCK
}

fn bind(port: u16) -> Option<TcpListener> {
    TcpListener::bind(("127.0.0.1", port)).ok()
}
