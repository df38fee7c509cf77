//! Templates for the labels and annotations of alerting rules: Go's `text/template` language with
//! the functions that Prometheus adds.
//!
//! A [`Template`] is parsed once and expanded for each alert. Nesting depth, execution steps,
//! intermediate values and output length are bounded.

pub use functions::query_escape;

mod exec;
mod format;
mod functions;
mod parse;
mod scan;
#[cfg(test)]
mod tests;
mod time;
mod tree;
mod value;

use std::collections::HashMap;

use varve_model::Labels;
use varve_promql::value::{InstantSample, Value as Number};

/// A parsed template.
#[derive(Clone, Debug)]
pub struct Template {
    main: Vec<tree::Node>,
    /// The templates declared with `define` and `block`.
    named: HashMap<String, Vec<tree::Node>>,
}

/// An error in parsing or executing a template.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The template is not valid.
    #[error("error parsing template: {0}")]
    Parse(String),
    /// Execution failed for the given data.
    #[error("error executing template: {0}")]
    Execute(String),
}

/// The data with which a template is expanded.
pub struct Data<'a> {
    /// `$labels`: the labels of the series, including its metric name.
    pub labels: &'a Labels,
    /// `$externalLabels`: the labels in `ruler.external_labels`.
    pub external_labels: &'a Labels,
    /// `$externalURL`: the URL under which users reach Varve.
    pub external_url: &'a str,
    /// `$value`: the value of the sample.
    pub value: &'a Number,
    /// The result of the `now` function, in milliseconds since the epoch.
    pub now_ms: i64,
    /// The implementation of the `query` function, which evaluates an instant query.
    pub query: &'a dyn Fn(&str) -> Result<Vec<InstantSample>, String>,
    /// A function that is called frequently. Its first error stops the expansion.
    pub check: &'a dyn Fn() -> Result<(), varve_model::Error>,
}

impl Template {
    /// Parses a template.
    ///
    /// # Errors
    /// Fails on a syntax error, or if the template uses an undefined function or variable.
    pub fn parse(text: &str) -> Result<Self, Error> {
        parse::parse(text).map_err(Error::Parse)
    }

    /// Returns whether expanding the template may run a query.
    pub fn has_queries(&self) -> bool {
        let nodes = self.main.iter().chain(self.named.values().flatten());
        nodes.into_iter().any(tree::Node::has_queries)
    }

    /// Expands the template with `data`.
    ///
    /// # Errors
    /// Fails if a function or [`Data::check`] fails, or if the step, depth, size or output limit is
    /// exceeded.
    pub fn expand(&self, data: &Data<'_>) -> Result<String, Error> {
        exec::expand(self, data).map_err(Error::Execute)
    }
}
