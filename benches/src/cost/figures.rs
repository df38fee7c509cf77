//! Compares named measurements between servers, and checks Varve's targets.

use std::collections::BTreeMap;
use std::io;

use super::bench::{Bench, log_progress, median};
use super::report::{Report, table};
use super::setup::Kind;

/// The measurements of one server, in report order.
#[derive(Clone, Debug, Default)]
pub struct Figures(Vec<Figure>);

#[derive(Clone, Debug)]
struct Figure {
    name: String,
    /// The measured value, or NaN if the measurement failed.
    value: f64,
    /// The highest acceptable value.
    target: Option<f64>,
}

impl Figures {
    /// Adds a measurement. `name` includes the unit.
    pub fn add(&mut self, name: impl Into<String>, value: f64) {
        self.0.push(Figure { name: name.into(), value, target: None });
    }

    /// Adds a measurement that must not exceed `target`.
    pub fn add_with_target(&mut self, name: &str, value: f64, target: f64) {
        let name = format!("{name}, target at most {target}");
        self.0.push(Figure { name, value, target: Some(target) });
    }

    /// Returns the measurement `name`, or NaN if there is none.
    pub fn value(&self, name: &str) -> f64 {
        self.0.iter().find(|figure| figure.name == name).map_or(f64::NAN, |figure| figure.value)
    }

    fn medians(rounds: &[Self]) -> Self {
        let median_of = |figure: &Figure| Figure {
            value: median(rounds.iter().map(|round| round.value(&figure.name)).collect()),
            ..figure.clone()
        };
        Self(rounds.iter().take(1).flat_map(|first| &first.0).map(median_of).collect())
    }

    fn missed_targets(&self) -> Vec<String> {
        let is_missed = |f: &&Figure| f.target.is_some_and(|max| f.value > max || f.value.is_nan());
        self.0
            .iter()
            .filter(is_missed)
            .map(|f| format!("{}: {}", f.name, number(f.value)))
            .collect()
    }
}

/// Measures each server once per round, in rotating order, and writes a report with the medians.
///
/// # Errors
/// Fails if a measurement fails, or for the reasons of [`write()`].
pub fn compare(
    bench: &Bench,
    report: Report,
    measure: impl FnMut(Kind) -> io::Result<Figures>,
) -> io::Result<()> {
    write(bench, report, &columns(&measure_rounds(bench, measure)?))
}

/// Measures each server once per round, in rotating order, and returns the medians.
///
/// # Errors
/// Fails if a measurement fails.
pub fn measure_rounds(
    bench: &Bench,
    mut measure: impl FnMut(Kind) -> io::Result<Figures>,
) -> io::Result<BTreeMap<Kind, Figures>> {
    let mut rounds = BTreeMap::<Kind, Vec<Figures>>::new();
    for round in 0..bench.rounds.get() {
        for kind in bench.rotated_servers(round) {
            log_progress(&format!("round {}: measuring {}", round + 1, kind.name()));
            rounds.entry(kind).or_default().push(measure(kind)?);
        }
    }
    Ok(rounds.iter().map(|(kind, rounds)| (*kind, Figures::medians(rounds))).collect())
}

/// Returns one named column per server.
pub fn columns(servers: &BTreeMap<Kind, Figures>) -> Vec<(&'static str, Figures)> {
    servers.iter().map(|(kind, figures)| (kind.name(), figures.clone())).collect()
}

/// Writes a report whose table compares the first column with the others.
///
/// # Errors
/// Fails if the report cannot be written, or if the first column misses a target.
pub fn write(bench: &Bench, mut report: Report, columns: &[(&str, Figures)]) -> io::Result<()> {
    log_progress(&markdown(columns));
    (report.header, report.rows) = cells(columns);
    report.write(&bench.results)?;
    match columns.first().map(|(_, figures)| figures.missed_targets()) {
        Some(missed) if !missed.is_empty() => {
            Err(io::Error::other(format!("missed targets: {}", missed.join("; "))))
        }
        _ => Ok(()),
    }
}

/// Renders the result of [`cells`] as a Markdown table.
pub fn markdown(columns: &[(&str, Figures)]) -> String {
    let (header, rows) = cells(columns);
    table(&header, &rows)
}

/// Returns a table header and one row per measurement. A row has the value of each column, followed
/// by the ratios of the first column to the others.
pub fn cells(columns: &[(&str, Figures)]) -> (Vec<String>, Vec<Vec<String>>) {
    let Some(((ours, figures), peers)) = columns.split_first() else { return Default::default() };
    let mut header = vec!["Measurement".to_owned()];
    header.extend(columns.iter().map(|(name, _)| (*name).to_owned()));
    header.extend(peers.iter().map(|(peer, _)| format!("{ours} ÷ {peer}")));
    let row = |figure: &Figure| {
        let theirs = peers.iter().map(|(_, peer)| peer.value(&figure.name));
        let ratios = theirs.clone().map(|value| figure.value / value);
        let values = [figure.value].into_iter().chain(theirs).chain(ratios);
        [figure.name.clone()].into_iter().chain(values.map(number)).collect()
    };
    (header, figures.0.iter().map(row).collect())
}

/// Formats a number with at least three significant digits, or as a dash if it is not finite.
pub(super) fn number(value: f64) -> String {
    if !value.is_finite() {
        return "–".to_owned();
    }
    let decimals = if value == 0.0 { 0.0 } else { 2.0 - value.abs().log10().floor() };
    format!("{value:.*}", decimals as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn figures(cpu: f64, pause: f64) -> Figures {
        let mut figures = Figures::default();
        figures.add("CPU", cpu);
        figures.add_with_target("Pause", pause, 1.5);
        figures
    }

    #[test]
    fn table_has_values_and_ratios_to_each_peer() {
        let columns = [("Varve", figures(1234.6, 0.5)), ("Baseline", figures(617.3, 0.0))];
        let (header, rows) = cells(&columns);
        assert_eq!(header, ["Measurement", "Varve", "Baseline", "Varve ÷ Baseline"]);
        assert_eq!(rows[0], ["CPU", "1235", "617", "2.00"]);
        assert_eq!(rows[1], ["Pause, target at most 1.5", "0.500", "0", "–"]);
    }

    #[test]
    fn targets_apply_to_the_median_of_rounds() {
        let missed =
            |pauses: [f64; 3]| Figures::medians(&pauses.map(|p| figures(1.0, p))).missed_targets();
        assert!(missed([9.0, 1.5, 0.1]).is_empty());
        assert_eq!(missed([9.0, 2.0, 0.1]), ["Pause, target at most 1.5: 2.00"]);
    }
}
