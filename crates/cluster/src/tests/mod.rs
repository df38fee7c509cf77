//! Multi-node cluster tests in one process, over TCP and over a simulated network, bucket and disks
//! with fault injection.

mod clean_shutdown;
mod gc;
mod healing;
mod leader_balance;
mod losses;
mod network;
mod nodes;
mod reconcile;
mod scale;
mod series_balance;
mod simulation;
mod single_writer;
mod table;
mod table_guard;
mod tcp;
mod world;
mod zone_spread;
mod zones;

use crate::Table;
