//! The result of a run: the amount of compared data and all differences.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

/// Maximum number of differences that are displayed per section. The saved report has all of them.
const MAX_DISPLAYED: usize = 4;

#[derive(Default)]
pub(super) struct Report {
    sections: BTreeMap<String, Section>,
}

/// The result of one kind of comparison.
#[derive(Default)]
pub(super) struct Section {
    /// Number of expected samples or notifications.
    pub(super) compared: usize,
    pub(super) differences: Vec<String>,
}

impl Report {
    pub(super) fn section(&mut self, title: &str) -> &mut Section {
        self.sections.entry(title.to_owned()).or_default()
    }

    pub(super) fn is_clean(&self) -> bool {
        self.sections.values().all(|section| section.differences.is_empty())
    }

    /// Writes all differences to `report.txt` in `dir`.
    pub(super) fn save(&self, dir: &Path) {
        std::fs::write(dir.join("report.txt"), format!("{self:#}")).expect("write the report");
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let limit = if f.alternate() { usize::MAX } else { MAX_DISPLAYED };
        for (title, Section { compared, differences }) in &self.sections {
            writeln!(f, "{title}: {compared} compared, {} differences", differences.len())?;
            for difference in differences.iter().take(limit) {
                writeln!(f, "  {difference}")?;
            }
        }
        Ok(())
    }
}
