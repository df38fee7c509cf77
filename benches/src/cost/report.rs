//! Writes benchmark results as a Markdown page with SVG plots.

use std::fmt::Write;
use std::io;
use std::path::Path;

/// The Markdown report of one benchmark.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// File name, without the extension.
    pub name: String,
    /// Page title.
    pub title: String,
    /// Paragraphs that describe the method and summarize the results.
    pub notes: Vec<String>,
    /// List items that record the date, machine, versions and command.
    pub environment: Vec<String>,
    /// Column headers of the table. If empty, the table is omitted.
    pub header: Vec<String>,
    /// Rows of the table.
    pub rows: Vec<Vec<String>>,
    /// Plots, as pairs of file name and SVG content.
    pub plots: Vec<(String, String)>,
    /// Additional Markdown sections, each with its own heading.
    pub sections: Vec<String>,
}

impl Report {
    /// Writes `<name>.md` and the plots to `dir`, creating it if necessary.
    ///
    /// # Errors
    /// Fails if the directory or a file cannot be written.
    pub fn write(&self, dir: &Path) -> io::Result<()> {
        std::fs::create_dir_all(dir)?;
        for (file, content) in &self.plots {
            std::fs::write(dir.join(file), content)?;
        }
        std::fs::write(dir.join(format!("{}.md", self.name)), self.markdown())
    }

    /// Renders the report as Markdown.
    pub fn markdown(&self) -> String {
        let mut out = format!("# {}\n\n", self.title);
        for note in &self.notes {
            let _ = writeln!(out, "{note}\n");
        }
        for line in &self.environment {
            let _ = writeln!(out, "- {line}");
        }
        if !self.header.is_empty() {
            out.push('\n');
            out.push_str(&table(&self.header, &self.rows));
        }
        for (file, _) in &self.plots {
            let _ = write!(out, "\n![{}]({file})\n", self.title);
        }
        for section in &self.sections {
            let _ = write!(out, "\n{}\n", section.trim_end());
        }
        out
    }
}

/// Renders a Markdown table.
pub fn table(header: &[String], rows: &[Vec<String>]) -> String {
    let row = |cells: &[String]| format!("| {} |\n", cells.join(" | "));
    let rule: Vec<String> = header.iter().map(|_| "---".to_owned()).collect();
    let mut out = format!("{}|{}|\n", row(header), rule.join("|"));
    out.extend(rows.iter().map(|cells| row(cells)));
    out
}
