//! Generates the values of synthetic series from one scrape to the next.
//!
//! Counters increase in integer steps, gauges have few digits, and the buckets of a classic
//! histogram are consistent with each other.

use super::random::Random;

/// The pattern that a series' values follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A constant.
    Constant,
    /// A counter that increases by 0 to twice the mean per scrape.
    Counter,
    /// A counter that increases by 1 in one of 16 scrapes.
    RareCounter,
    /// A counter that increases in hundredths, such as CPU seconds.
    Hundredths,
    /// An integer gauge that follows a random walk.
    Integer,
    /// A gauge that follows a random walk in thousandths.
    Thousandths,
    /// A gauge that follows a random walk in 4,096-byte pages.
    Pages,
    /// Like `Pages`, but changes in only one of ten scrapes.
    RarePages,
    /// A duration in seconds with nanosecond precision, drawn independently for each scrape.
    Nanoseconds,
    /// The first bucket of a histogram. Advancing it also generates the observations for the other
    /// series of the histogram.
    FirstBucket,
    /// Any other bucket of a histogram, or its count.
    Bucket,
    /// The sum of a histogram, with full floating-point precision.
    Sum,
}

/// The value generator of one series.
#[derive(Clone, Copy, Debug)]
pub struct Value {
    current: f64,
    /// Cumulative fraction of observations in this bucket. Only histogram buckets use it.
    fraction: f32,
    /// Mean increment, or mean number of observations, per scrape.
    mean: u16,
    kind: Kind,
}

/// The observations of one histogram between two scrapes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Observations {
    count: f64,
    dither: f64,
}

impl Value {
    /// Creates a generator with an initial value that suits `kind`.
    pub fn new(kind: Kind, mean: u16, fraction: f32, random: &mut Random) -> Self {
        let current = match kind {
            Kind::Constant => f64::from(random.below(1000)),
            Kind::Integer => f64::from(50 + random.below(200)),
            Kind::Thousandths => f64::from(random.below(1_000_000)),
            Kind::Pages | Kind::RarePages => f64::from(10_000 + random.below(100_000)),
            _ => 0.0,
        };
        Self { current, fraction, mean, kind }
    }

    /// Advances the series by one scrape and returns its value.
    ///
    /// For a histogram, call this method on all its series consecutively, starting with the first
    /// bucket, and pass the same `observed`.
    #[inline]
    pub fn step(&mut self, random: &mut Random, observed: &mut Observations) -> f64 {
        let mean = u32::from(self.mean);
        match self.kind {
            Kind::Constant => self.current,
            Kind::Counter => {
                self.current += f64::from(random.below(2 * mean + 1));
                self.current
            }
            Kind::RareCounter => {
                self.current += f64::from(u8::from(random.below(16) == 0));
                self.current
            }
            Kind::Hundredths => {
                self.current += f64::from(random.below(2 * mean + 1));
                self.current / 100.0
            }
            Kind::Integer => {
                self.current = (self.current + f64::from(random.below(7)) - 3.0).max(1.0);
                self.current
            }
            Kind::Thousandths => {
                let step = f64::from(random.below(2 * mean + 1)) - f64::from(mean);
                self.current = (self.current + step).max(0.0);
                self.current / 1000.0
            }
            Kind::Pages => self.pages(random),
            Kind::RarePages => match random.below(10) {
                0 => self.pages(random),
                _ => self.current * 4096.0,
            },
            Kind::Nanoseconds => f64::from(1_000_000 + random.below(20_000_000)) / 1e9,
            Kind::FirstBucket => {
                let count = f64::from(random.below(2 * mean + 1));
                *observed = Observations { count, dither: random.unit() };
                self.bucket(observed)
            }
            Kind::Bucket => self.bucket(observed),
            Kind::Sum => {
                self.current += observed.count * 0.05 * (0.5 + random.unit());
                self.current
            }
        }
    }

    fn pages(&mut self, random: &mut Random) -> f64 {
        self.current = (self.current + f64::from(random.below(129)) - 64.0).max(1.0);
        self.current * 4096.0
    }

    /// Adds a bucket's share of the observations and returns its new count. All buckets round with
    /// the same random offset (`dither`), which keeps their counts cumulative.
    fn bucket(&mut self, observed: &Observations) -> f64 {
        self.current += (observed.count * f64::from(self.fraction) + observed.dither).floor();
        self.current
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_cumulative_and_end_at_count() {
        let mut random = Random::new(1, 2);
        let fractions = [0.1, 0.5, 0.9, 1.0, 1.0];
        let mut histogram: Vec<Value> = (0..fractions.len())
            .map(|i| if i == 0 { Kind::FirstBucket } else { Kind::Bucket })
            .zip(fractions)
            .map(|(kind, fraction)| Value::new(kind, 40, fraction, &mut random))
            .collect();
        let mut observed = Observations::default();
        for _ in 0..1000 {
            let current: Vec<f64> =
                histogram.iter_mut().map(|v| v.step(&mut random, &mut observed)).collect();
            assert!(current.is_sorted(), "{current:?}");
            assert_eq!(current[3], current[4]);
        }
        assert!(histogram[4].current > 20_000.0);
    }

    #[test]
    fn counters_never_decrease() {
        let mut random = Random::new(3, 4);
        for kind in [Kind::Counter, Kind::RareCounter, Kind::Hundredths, Kind::Sum] {
            let mut value = Value::new(kind, 9, 0.0, &mut random);
            let mut observed = Observations { count: 3.0, dither: 0.5 };
            let all: Vec<f64> = (0..500).map(|_| value.step(&mut random, &mut observed)).collect();
            assert!(all.is_sorted() && all[499] > all[0], "{kind:?}");
        }
    }
}
