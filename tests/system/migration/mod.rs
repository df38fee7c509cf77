//! Tests migrations from real servers: the guide for Thanos, and imports from other systems.

mod graphs;
mod guide;
mod ha_noise;
mod history;
mod old_system;
mod other_systems;

const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(120);
