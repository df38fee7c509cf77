//! Sums and means with compensation, taken in one number at a time.

pub(crate) use varve_model::Sum;

/// What numbers come to that are taken in one by one.
pub(crate) trait Running: Copy + Send + Sync {
    /// Of one number.
    fn new(first: f64) -> Self;
    /// Takes another number in.
    fn add(&mut self, v: f64);
    /// What they come to.
    fn value(self) -> f64;
}

impl Running for Sum {
    fn new(first: f64) -> Self {
        Self::new(first)
    }

    #[inline]
    fn add(&mut self, v: f64) {
        self.add(v);
    }

    fn value(self) -> f64 {
        self.value()
    }
}

/// A running mean: a plain sum and count while that does not overflow, from
/// then on an incremental mean.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mean {
    sum: Sum,
    count: f64,
    incremental: bool,
}

impl Running for Mean {
    fn new(first: f64) -> Self {
        Self { sum: Sum::new(first), count: 1.0, incremental: false }
    }

    fn add(&mut self, v: f64) {
        self.count += 1.0;
        let n = self.count;
        if !self.incremental {
            let mut next = self.sum;
            next.add(v);
            if !next.sum.is_infinite() {
                self.sum = next;
                return;
            }
            self.incremental = true;
            self.sum = Sum { sum: self.sum.sum / (n - 1.0), c: self.sum.c / (n - 1.0) };
        }
        let q = (n - 1.0) / n;
        self.sum = Sum { sum: q * self.sum.sum, c: q * self.sum.c };
        self.sum.add(v / n);
    }

    fn value(self) -> f64 {
        match self.incremental {
            true => self.sum.sum + self.sum.c,
            false => self.sum.sum / self.count + self.sum.c / self.count,
        }
    }
}

/// The sums of several columns at once, to the last bit those of [`Sum::add`].
pub(crate) fn sums<const N: usize>(rows: impl Iterator<Item = [f64; N]> + Clone) -> [Sum; N] {
    let (mut sums, mut lost) = ([0.0; N], [0.0_f64; N]);
    // Knuth's two-sum finds what rounding loses without a branch, unless something overflows.
    for row in rows.clone() {
        for i in 0..N {
            let next = sums[i] + row[i];
            let added = next - sums[i];
            lost[i] += (sums[i] - (next - added)) + (row[i] - added);
            sums[i] = next;
        }
    }
    std::array::from_fn(|i| match lost[i].is_finite() {
        true => Sum { sum: sums[i], c: lost[i] },
        false => rows.clone().map(|row| row[i]).collect(),
    })
}
