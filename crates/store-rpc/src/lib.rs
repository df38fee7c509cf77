//! Answers of the `Store` service, which ingesters and store-gateways give and
//! queriers read: parts of a select, their [`frames`] on the wire, [`lists`] in
//! pages, the [`usage`] of storage, and the [`in_process`] way that has no wire.

pub mod frames;
pub mod in_process;
pub mod lists;
pub mod stream;
pub mod usage;
