//! Tests of replica groups on simulated disks and a simulated network.

mod scenarios;
mod simulation;
mod storage;
mod world;
