//! Tests for the search of matching series, while a writer changes the index between its slices.

use std::cell::Cell;
use std::collections::BTreeMap;

use parking_lot::RwLock;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::{Index, select};
use varve_model::{HashRange, Labels, MatchOp, Matcher};
use varve_runtime::Interrupt;

use super::harness::tenant;
use crate::HeadError;
use crate::read::tenant_reader::TenantReader;
use crate::state::State;

/// Returns a state in which tenant `t` has the given series, numbered from 1.
fn state_with(series: &[Labels]) -> RwLock<State> {
    let mut state = State::default();
    let added = state.tenants.entry(tenant("t")).or_default();
    series.iter().zip(1..).for_each(|(labels, reference)| added.add(reference, labels));
    RwLock::new(state)
}

#[test]
fn search_releases_the_lock_within_one_value_and_stops_when_interrupted() {
    let state = state_with(&[Labels::from_pairs([("a", "x".repeat(1 << 20))]).unwrap()]);
    for op in [MatchOp::Regex, MatchOp::NotRegex] {
        let (id, interrupt, pauses) = (tenant("t"), Interrupt::default(), Cell::new(0));
        let mut reader = TenantReader::new(&state, &id, &interrupt);
        reader.on_pause = Some(Box::new(|| {
            assert!(state.try_write().is_some());
            pauses.set(pauses.get() + 1);
            if pauses.get() == 100 {
                interrupt.trigger();
            }
        }));
        // The lazy DFA needs a new state for each of the first 9,000 bytes.
        let slow = Matcher::new(op, "a", &format!(".*{}", "x.{1000}".repeat(9))).unwrap();
        let result = reader.select(&[slow], HashRange::ALL);
        assert!(matches!(result, Err(HeadError::Interrupted(_))), "{result:?}");
        assert_eq!(pauses.get(), 100);
    }
}

fn matcher() -> impl Strategy<Value = Matcher> {
    let op = select(vec![MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex, MatchOp::NotRegex]);
    let value = select(vec!["", "1", "2", "1|2", "|1", ".+", ".*", "[12]", "[0-4]+", "[3-9]*"]);
    (op, "[abc]", value).prop_map(|(op, name, value)| Matcher::new(op, &name, value).unwrap())
}

fn labels() -> impl Strategy<Value = Labels> {
    btree_map("[abc]", "[0-7]", 0..4).prop_map(|pairs| Labels::from_pairs(pairs.iter()).unwrap())
}

proptest! {
    /// Each change replaces a series, so the IDs of rare pairs are reused during the search.
    #[test]
    fn search_matches_a_linear_scan_of_the_series_that_stay(
        series in vec(labels(), 1..30),
        matchers in vec(matcher(), 0..4),
        mut changes in vec((any::<Index>(), prop::option::of(labels())), 0..20),
    ) {
        let (state, id, interrupt) = (state_with(&series), tenant("t"), Interrupt::default());
        let mut all: BTreeMap<u64, Labels> = (1..).zip(series.iter().cloned()).collect();
        let mut reader = TenantReader::new(&state, &id, &interrupt);
        reader.on_pause = Some(Box::new(|| {
            let Some((removed, added)) = changes.pop() else { return };
            let mut state = state.write();
            let (format, next) = (state.format, all.len() as u64 + 1);
            let tenant = state.tenants.get_mut(&id).unwrap();
            tenant.remove(removed.index(all.len()) as u64 + 1, format);
            if changes.len() % 3 == 0 {
                while tenant.index.purge(|reference| tenant.series.contains(reference)) {}
            }
            if let Some(labels) = added {
                tenant.add(next, &labels);
                all.insert(next, labels);
            }
        }));
        let mut found = reader.select(&matchers, HashRange::ALL).unwrap();
        drop(reader);

        let exists = |reference: &u64| state.read().tenants[&id].series.contains(*reference);
        let is_match = |r: &u64| matchers.iter().all(|m| m.matches(all[r].get(m.name())));
        prop_assert!(found.is_sorted_by(|a, b| a < b));
        found.retain(exists);
        prop_assert!(found.iter().all(is_match));
        let expected = (1..=series.len() as u64).filter(exists).filter(is_match);
        prop_assert!(expected.into_iter().all(|reference| found.contains(&reference)));
    }
}
