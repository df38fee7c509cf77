//! The symbol table of an index that is being written.

use std::collections::HashMap;
use std::sync::Arc;

/// A table that assigns a provisional symbol number to each distinct string, in insertion order. A
/// symbol's final number is its position after all strings are sorted.
#[derive(Default)]
pub(super) struct Interner(HashMap<Arc<str>, u32>);

impl Interner {
    /// Returns the provisional number of `string`, adding the string if it is new.
    pub(super) fn number(&mut self, string: &str) -> u32 {
        if let Some(number) = self.0.get(string) {
            return *number;
        }
        let number = self.0.len() as u32;
        self.0.insert(string.into(), number);
        number
    }

    /// Returns the sorted strings, and the final number for each provisional number.
    pub(super) fn sorted(self) -> (Vec<Arc<str>>, Vec<u32>) {
        let mut all: Vec<(Arc<str>, u32)> = self.0.into_iter().collect();
        all.sort_unstable();
        let mut final_numbers = vec![0; all.len()];
        for (position, (_, number)) in (0..).zip(&all) {
            final_numbers[*number as usize] = position;
        }
        (all.into_iter().map(|(string, _)| string).collect(), final_numbers)
    }
}
