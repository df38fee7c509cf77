//! Collects the findings of all queries, and sorts them by severity.

use super::difference::Difference;
use super::report::figure;
use crate::table::printable;

/// The kinds of finding, from the most to the least severe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    MissingSeries,
    MissingPeriod,
    Values,
    ExtraSeries,
    ExtraPeriod,
    NotCompared,
    /// No fault was found, but noise could hide one.
    Inconclusive,
    Noise,
    Empty,
}

impl Kind {
    /// Returns whether a finding of this kind fails its query.
    pub(super) fn is_fault(self) -> bool {
        self < Self::Inconclusive
    }

    pub(super) fn heading(self) -> &'static str {
        match self {
            Self::MissingSeries => "Series that the new server lacks",
            Self::MissingPeriod => "Periods that the new server lacks",
            Self::Values => "Values that differ",
            Self::ExtraSeries => "Series that only the new server has",
            Self::ExtraPeriod => "Periods that only the new server has",
            Self::NotCompared => "Queries that were not compared",
            Self::Inconclusive => "Queries whose noise could hide a fault",
            Self::Noise => "Queries that match apart from noise",
            Self::Empty => "Queries without data",
        }
    }
}

/// One kind of difference in one query.
#[derive(Debug)]
pub(super) struct Finding {
    pub(super) kind: Kind,
    severity: f64,
    /// The dashboard and the panel.
    pub(super) title: String,
    pub(super) query: String,
    pub(super) description: String,
    /// The graphs of the worst series, as HTML.
    pub(super) figures: String,
}

/// The findings of a comparison, from the most to the least severe.
#[derive(Debug)]
pub(super) struct Findings {
    all: Vec<Finding>,
    has_figures: bool,
}

impl Findings {
    /// Creates an empty list. Graphs are drawn only with `has_figures`.
    pub(super) fn new(has_figures: bool) -> Self {
        Self { all: Vec::new(), has_figures }
    }

    /// Adds a finding without series.
    pub(super) fn add(&mut self, kind: Kind, texts: [&str; 2], description: String) {
        self.insert(kind, 0.0, texts, description, String::new());
    }

    /// Adds each kind of difference in a query. Noise is omitted if the query has a more severe kind.
    pub(super) fn add_difference(&mut self, texts: [&str; 2], difference: &Difference) {
        for (at, (kind, (count, examples))) in difference.kinds.iter().enumerate() {
            let Some(worst) = examples.first() else { continue };
            let (severity, figures) = match kind {
                Kind::Inconclusive | Kind::Noise if at > 0 => continue,
                Kind::Inconclusive | Kind::Noise => (worst.severity, 1),
                Kind::MissingSeries | Kind::ExtraSeries => (*count as f64, examples.len()),
                _ => (worst.severity, examples.len()),
            };
            let description = format!(
                "{count} of {} series; worst: {} {}",
                difference.series, worst.labels, worst.description
            );
            let shown = examples.iter().take(if self.has_figures { figures } else { 0 });
            let figures = shown.map(|example| figure(&example.labels, &example.points)).collect();
            self.insert(*kind, severity, texts, description, figures);
        }
    }

    fn insert(
        &mut self,
        kind: Kind,
        severity: f64,
        texts: [&str; 2],
        description: String,
        figures: String,
    ) {
        let [title, query] = texts.map(str::to_owned);
        let at = self.all.partition_point(|one| (one.kind, -one.severity) <= (kind, -severity));
        self.all.insert(at, Finding { kind, severity, title, query, description, figures });
    }

    /// Returns the findings of each kind. No section is empty.
    pub(super) fn sections(&self) -> impl Iterator<Item = &[Finding]> {
        self.all.chunk_by(|a, b| a.kind == b.kind)
    }

    /// Returns the lines for a terminal. They only count the queries that match apart from noise.
    pub(super) fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for section in self.sections().filter(|section| section[0].kind != Kind::Empty) {
            lines.push(format!("{}: {}", section[0].kind.heading(), section.len()));
            for Finding { kind, title, description, query, .. } in section {
                let (title, description) = (printable(title), printable(description));
                if kind.is_fault() {
                    let query = printable(&query.replace(['\n', '\t'], " "));
                    lines.push(format!("  {title}: {description}\n      {query}"));
                } else if *kind == Kind::Inconclusive {
                    lines.push(format!("  {title}: {description}"));
                }
            }
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        let mut findings = Findings::new(false);
        findings.add(Kind::NotCompared, ["Ü\u{1b}[2J\n", "up\n> 0\r"], "\u{7}".to_owned());
        assert_eq!(findings.lines()[1], "  Ü\\u{1b}[2J\\n: \\u{7}\n      up > 0\\r");
    }
}
