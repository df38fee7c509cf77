//! Builds metrics pages in the Prometheus text format, and generates deterministic values for them.

use std::fmt::Write;

/// Label name and value pairs, in output order.
pub(super) type Labels<'a> = &'a [(&'a str, &'a str)];

/// A builder for one metrics page.
#[derive(Default)]
pub(super) struct Page {
    text: String,
    family: &'static str,
}

impl Page {
    /// Starts a metric family. Subsequent samples belong to it.
    pub(super) fn family(&mut self, name: &'static str, kind: &str) -> &mut Self {
        let _ = write!(self.text, "# HELP {name} Synthetic.\n# TYPE {name} {kind}\n");
        self.family = name;
        self
    }

    /// Writes a sample of the current family.
    pub(super) fn sample(&mut self, labels: &[Labels<'_>], value: f64) -> &mut Self {
        self.line("", labels, value)
    }

    /// Writes the buckets, sum and count of a classic histogram that has `count` observations with
    /// the given `mean`.
    pub(super) fn histogram(
        &mut self,
        labels: &[Labels<'_>],
        bounds: &[f64],
        count: f64,
        mean: f64,
    ) {
        for bound in bounds {
            // Use an exponential distribution, rounded down to whole observations.
            let below = (count * (1.0 - (-bound / mean).exp())).floor();
            let le = [("le", &*bound.to_string())];
            self.line("_bucket", &[labels, &[&le]].concat(), below);
        }
        let count = count.floor();
        self.line("_bucket", &[labels, &[&[("le", "+Inf")]]].concat(), count);
        self.line("_sum", labels, count * mean);
        self.line("_count", labels, count);
    }

    fn line(&mut self, suffix: &str, labels: &[Labels<'_>], value: f64) -> &mut Self {
        let _ = write!(self.text, "{}{suffix}", self.family);
        let mut open = '{';
        for (name, value) in labels.iter().copied().flatten() {
            let _ = write!(self.text, "{open}{name}=\"{value}\"");
            open = ',';
        }
        let _ = writeln!(self.text, "{} {value}", if open == ',' { "}" } else { "" });
        self
    }

    /// Returns the page's text.
    pub(super) fn finish(self) -> String {
        self.text
    }
}

/// Hashes `name` to a number in `[0, 1)`.
pub(super) fn hash_fraction(name: &str) -> f64 {
    let hash = name
        .bytes()
        .fold(0xcbf2_9ce4_8422_2325_u64, |h, b| (h ^ u64::from(b)).wrapping_mul(0x0100_0000_01b3));
    (hash >> 40) as f64 / f64::from(1 << 24)
}

/// Returns a gauge value that oscillates around `middle`, with a phase derived from `name`.
pub(super) fn gauge_value(name: &str, middle: f64, seconds: f64) -> f64 {
    let phase = hash_fraction(name) * std::f64::consts::TAU;
    middle * (1.0 + 0.2 * (seconds / 9.0 + phase).sin())
}

/// Returns a counter value whose rate oscillates around `rate` per second, with a phase derived
/// from `name`.
pub(super) fn counter_value(name: &str, rate: f64, seconds: f64) -> f64 {
    let phase = hash_fraction(name) * std::f64::consts::TAU;
    // The slope is always positive, so the counter never decreases.
    rate * (seconds + 2.0 * (1.0 - ((seconds / 4.0 + phase).sin())))
}
