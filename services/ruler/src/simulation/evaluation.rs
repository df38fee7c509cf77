//! Tests of the query memory of an evaluation, and of passes that are slow.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::sleep;
use varve_model::{ErrorKind, Labels};
use varve_promql::source::{MemoryBudget, OverBudget};
use varve_promql::value::{InstantSample, Value};
use varve_testkit::assert_frees_worker;

use super::world::{World, groups};
use crate::discovery::Groups;
use crate::rules::{Kind, RuleGraph};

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

#[tokio::test(start_paused = true)]
async fn timeout_fails_a_rule_for_a_slow_label_but_not_for_a_slow_annotation() {
    let world = World::new(1, Groups::default());
    world.data.lock().timeout = Some(Duration::from_millis(5));
    let expand = |field: &str| {
        let rule =
            "{alert: A, expr: up, FIELD: {a: '{{ match `a.{500}b` $labels.wide }}', b: text}}";
        let compiled = groups(&format!("{{name: g, rules: [{}]}}", rule.replace("FIELD", field)));
        let group = compiled.values().next().unwrap();
        let rule = &group.rules[0];
        let Kind::Alert { labels, annotations, .. } = &rule.kind else { panic!("not an alert") };
        let wide = Labels::from_pairs([("wide", "a".repeat(1 << 20))]).unwrap();
        let sample = InstantSample { labels: wide, time_ms: 0, value: Value::Float(1.0) };
        let (shared, templates) = (world.shared(1), (labels, annotations));
        shared.conditions(group.scope(), rule, templates, vec![sample], 0, |_, _| true)
    };

    assert_eq!(expand("labels").err().map(|error| error.kind), Some(ErrorKind::Timeout));
    let (_, condition) = expand("annotations").unwrap().pop_first().unwrap();
    let annotations = format!("{:?}", condition.annotations);
    assert!(annotations.contains("timed out") && annotations.contains("\"text\""), "{annotations}");
}

#[test]
fn templates_occupy_no_worker() {
    let compiled =
        groups(r#"{name: g, rules: [{alert: A, expr: up, labels: {a: '{{ match "a+" "b" }}'}}]}"#);
    let mut world = None;
    assert_frees_worker(move || {
        let world = world.get_or_insert_with(|| World::new(1, Groups::default()));
        let group = compiled.values().next().unwrap();
        let rule = &group.rules[0];
        let Kind::Alert { labels, annotations, .. } = &rule.kind else { panic!("not an alert") };
        let sample =
            InstantSample { labels: Labels::empty(), time_ms: 0, value: Value::Float(1.0) };
        let (shared, templates) = (world.shared(1), (labels, annotations));
        shared.conditions(group.scope(), rule, templates, vec![sample], 0, |_, _| true).unwrap();
    });
}

#[test]
fn dependency_analysis_occupies_no_worker() {
    let large = groups(r#"{name: g, rules: [{record: a, expr: 'up{a=~"\\pL{50}"}'}]}"#);
    assert_frees_worker(move || drop(large.values().next().unwrap().rules[0].inputs()));
    let mut world = None;
    let (key, group) = groups("{name: g, rules: [{record: a, expr: up}]}").pop_first().unwrap();
    assert_frees_worker(move || {
        let world = world.get_or_insert_with(|| World::new(1, Groups::default()));
        world.shared(1).compile(key.clone(), &group.config).unwrap();
    });
    let small = Arc::new(groups("{name: g, rules: [{record: a, expr: up}]}"));
    assert_frees_worker(move || {
        RuleGraph::new(Arc::clone(&small)).input_groups(small.keys().next().unwrap());
    });
}

#[tokio::test(start_paused = true)]
async fn output_is_readable_while_the_next_evaluation_runs() {
    // Each query takes five seconds, so the group is idle for only 1% of the time.
    let group = "{name: busy, interval: 5050ms, rules: [{record: copy, expr: slow}]}";
    let world = World::new(1, groups(group));
    world.run(1).await;
    for _ in 0..20 {
        let [slot_ms] = world.output_slots()[..] else { panic!("no output at {}", world.now()) };
        assert!(world.now() - slot_ms <= 2 * 5_050, "the output of {slot_ms} is outdated");
        sleep(Duration::from_millis(700)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_single_short_stall_loses_no_slot() {
    for (stall_seconds, loses_slots) in [(&[20][..], false), (&[40], true), (&[20; 4], true)] {
        let rules = "{name: g, interval: 5s, rules: [{record: copy, expr: broken}]}";
        let world = World::new(1, groups(rules));
        world.run(1).await;
        world.data.lock().stall_seconds = stall_seconds.to_vec();
        world.run(3).await;

        let times = world.evaluations("broken");
        let has_gap = times.windows(2).any(|pair| pair[1] - pair[0] > 5_000);
        assert_eq!(has_gap, loses_slots, "stalls of {stall_seconds:?} s: {times:?}");
    }
}
