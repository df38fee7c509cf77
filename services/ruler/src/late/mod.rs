//! Decides for each rule whether its input has arrived.
//!
//! A *late writer* is a sender or a rule that is behind (`writer`). Only while there is one, the ruler
//! reads the series that a rule selects from that writer (`series`), and applies the table in
//! `docs/query/rules.md` (`decision`). Times are in milliseconds. A *slot* is an evaluation time, and
//! a *timestamp* is a slot minus the group's query offset. The senders of federated Varve clusters count
//! like local senders (`remote`).

mod decision;
mod remote;
mod series;
mod writer;

pub(crate) use decision::{Cause, Completeness, Wait};
pub(crate) use remote::FederatedProgress;
pub(crate) use writer::{LateClusters, LateInput};
