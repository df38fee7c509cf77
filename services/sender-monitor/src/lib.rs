//! Tracks the senders that write to the cluster and alerts on their problems.
//!
//! One node with the ruler role (the owner) polls all distributors for per-sender statistics
//! and evaluates the built-in alerts. It saves its state in the state store, so that the next owner
//! can continue. Other nodes fetch the sender list from the owner. In addition, every ruler follows
//! the `progress` of the senders, which its rules wait for.
//!
//! | Alert | Condition | Module |
//! |---|---|---|
//! | `SenderDown` | No samples arrive. | `liveness` |
//! | `SenderBehind` | Only old samples arrive. | `liveness` |
//! | `SenderLabelCollision` | Several clusters use the same external labels. | `collision` |
//! | `SenderCardinalitySpike` | The series count grows quickly. | `growth` |

mod builtin;
mod collision;
mod failed_polls;
mod growth;
mod liveness;
mod metrics;
mod monitor;
mod progress;
mod rate_history;
mod rpc;
mod tracker;

pub use monitor::{Deps, Options, SenderMonitor};
