//! The PromQL implementation: parser, planner, evaluator and functions.
//!
//! Prometheus 3.17 is the specification. This crate reads series and reserves memory only through
//! the traits in [`source`]. It does not depend on storage or HTTP.

pub mod annotations;
pub mod ast;
pub mod classic;
mod codec;
pub mod concatenation;
pub mod engine;
mod eval;
pub mod explain;
pub mod functions;
pub mod label_match;
pub mod names;
pub mod number;
pub mod order;
pub mod parse;
pub mod part;
mod plan;
pub mod print;
pub mod source;
mod stepwise;
pub mod value;
