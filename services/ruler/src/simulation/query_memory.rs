//! Tests that query results count as query memory for as long as they are used.

use std::sync::Arc;

use parking_lot::Mutex;
use varve_model::Labels;
use varve_promql::source::{MemoryBudget, OverBudget};
use varve_promql::value::{InstantSample, Value};

use super::world::{World, groups};
use crate::discovery::Groups;
use crate::rules::Kind;

/// A budget that records its calls.
#[derive(Default)]
struct RecordingBudget(Mutex<Vec<&'static str>>);

impl MemoryBudget for RecordingBudget {
    fn reserve(&self, _: usize) -> Result<(), OverBudget> {
        self.0.lock().push("reserve");
        Ok(())
    }

    fn release(&self, _: usize) {
        self.0.lock().push("release");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn template_queries_stay_reserved_until_their_template_is_expanded() {
    let (world, budget) = (World::new(1, Groups::default()), Arc::new(RecordingBudget::default()));
    world.data.lock().budget = Some(Arc::clone(&budget) as _);
    let compiled = groups(
        r#"{name: g, rules: [{alert: Broken, expr: broken, annotations: {
            first: '{{ with query "broken" }}{{ query "broken" | len }}{{ end }}',
            second: '{{ query "broken" | len }}'}}]}"#,
    );
    let group = compiled.values().next().unwrap();
    let rule = &group.rules[0];
    let Kind::Alert { labels, annotations, .. } = &rule.kind else { panic!("not an alert") };
    let (at, templates) = (world.now(), (labels, annotations));
    let sample = InstantSample { labels: Labels::empty(), time_ms: at, value: Value::Float(1.0) };

    let shared = world.shared(1);
    shared.conditions(group.scope(), rule, templates, vec![sample], at, |_, _| true).unwrap();

    let expected = ["reserve", "reserve", "release", "release", "reserve", "release"];
    assert_eq!(*budget.0.lock(), expected);
}
