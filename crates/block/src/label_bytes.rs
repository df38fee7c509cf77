//! Iterates over the pairs of a label set as bytes.
//!
//! `Labels::iter` validates every string. Writing and compacting only compare and hash the strings,
//! and do so several times for each series.

use varve_model::Labels;

/// Returns the name and value of each label, sorted by name.
pub(crate) fn byte_pairs(labels: &Labels) -> impl Iterator<Item = (&[u8], &[u8])> {
    let mut rest = labels.as_bytes();
    std::iter::from_fn(move || Some((take(&mut rest)?, take(&mut rest)?)))
}

/// Removes one length-prefixed string from the front of `bytes`.
fn take<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (len, rest) = match *bytes {
        [u8::MAX, a, b, c, rest @ ..] => (u32::from_le_bytes([*a, *b, *c, 0]) as usize, rest),
        [len, rest @ ..] => (usize::from(*len), rest),
        [] => return None,
    };
    let (text, rest) = rest.split_at_checked(len)?;
    *bytes = rest;
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_pairs_equal_the_pairs_for_short_and_long_strings() {
        let texts = [1, 254, 255, 256, 70_000].map(|len| "x".repeat(len));
        let labels = Labels::from_pairs(texts.iter().zip(texts.iter().rev())).expect("labels");
        let expected = labels.iter().map(|(name, value)| (name.as_bytes(), value.as_bytes()));
        assert!(byte_pairs(&labels).eq(expected));
        assert_eq!(byte_pairs(&Labels::empty()).count(), 0);
    }
}
