//! Writes the report of the history benchmark.
//!
//! Each part is saved in its own file, so that one part can be rerun without losing the others.

use std::fmt::Write;
use std::io;

use super::Part;
use crate::cost::bench::{Bench, log_progress};
use crate::cost::figures::{self, Figures};
use crate::cost::machine;
use crate::cost::report::table;

/// A report section with a heading, paragraphs and a table.
pub(super) struct Section {
    pub(super) title: String,
    pub(super) notes: Vec<String>,
    pub(super) header: Vec<String>,
    pub(super) rows: Vec<Vec<String>>,
}

impl Section {
    /// Creates a section whose table compares the figures of several servers.
    pub(super) fn comparison(title: String, note: String, columns: &[(&str, Figures)]) -> Self {
        log_progress(&format!("{title}\n{}", figures::markdown(columns)));
        let (header, rows) = figures::cells(columns);
        Self { title, notes: vec![note], header, rows }
    }
}

/// Converts strings to table cells.
pub(super) fn cells<const N: usize>(texts: [&str; N]) -> Vec<String> {
    texts.map(str::to_owned).to_vec()
}

/// Saves the sections of one part, and rewrites the report from all saved parts.
pub(super) fn write(bench: &Bench, part: Part, sections: &[Section]) -> io::Result<()> {
    let part_path = |part: Part| bench.temp.join(format!("history-{}.md", part.name()));
    std::fs::write(part_path(part), markdown(bench, sections))?;
    let title = "Storage and query cost of a long history";
    let mut report = bench.report("cost-history", title);
    report.notes = vec![
        "The data is Kubernetes-like (11 labels). Unless pods are replaced daily, a third of them \
         are replaced per month. The data is generated once as Prometheus blocks. \
         Varve imports them with `varve tools \
         import`, Prometheus uses them directly, and VictoriaMetrics receives their samples \
         through remote write. Results caches are disabled. CPU time covers the whole process."
            .to_owned(),
        "To repeat the benchmark, build the peers as described in benches/README.md, and run the \
         command below without `--parts`."
            .to_owned(),
    ];
    let saved_parts =
        Part::ALL.into_iter().filter_map(|part| std::fs::read_to_string(part_path(part)).ok());
    report.sections = saved_parts.collect();
    report.write(&bench.results)
}

/// Renders sections as Markdown, each with the date and the run label.
fn markdown(bench: &Bench, sections: &[Section]) -> String {
    let mut out = String::new();
    for section in sections {
        let _ = writeln!(out, "## {}\n", section.title);
        for note in &section.notes {
            let _ = writeln!(out, "{note}\n");
        }
        out.push_str(&table(&section.header, &section.rows));
        let _ = writeln!(out, "\nMeasured {}, run label: {}.\n", machine::date(), bench.label);
    }
    out
}
