//! Random numbers for keys, unguessable names and jitter.
//!
//! In a simulation (see `SimScheduler`), all values are derived from the seed.

/// Returns cryptographically secure random bytes, or seeded bytes in a simulation.
pub fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    #[cfg(feature = "failpoints")]
    if crate::simulation::fill(&mut bytes) {
        return bytes;
    }
    rand::fill(&mut bytes);
    bytes
}

/// Returns a uniformly distributed number in `[0, 1)` with 53 bits of precision.
pub fn random_fraction() -> f64 {
    (u64::from_le_bytes(random_bytes()) >> 11) as f64 / (1_u64 << 53) as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fractions_are_uniform_between_zero_and_one() {
        let fractions: Vec<f64> = (0..1000).map(|_| random_fraction()).collect();
        assert!(fractions.iter().all(|fraction| (0.0..1.0).contains(fraction)), "{fractions:?}");
        let mean = fractions.iter().sum::<f64>() / 1000.0;
        assert!((0.4..0.6).contains(&mean), "mean {mean}");
    }
}
