//! Divides rules into stages, so that each rule reads only the output of earlier stages.

use std::sync::Arc;

use varve_model::Error;

use super::report::Report;
use super::selection::SelectedRule;
use crate::rules::Dependency;

/// Rules that do not read each other's output.
pub(super) type Stage = Vec<Arc<SelectedRule>>;

/// Returns the stages in the order of their evaluation. A rule that reads its own output, directly
/// or through other rules, is reported and skipped, and so are the rules that read it.
///
/// # Errors
/// Fails if all rules are skipped.
pub(super) fn plan(
    rules: Vec<Arc<SelectedRule>>,
    report: &mut Report<'_>,
) -> Result<Vec<Stage>, Error> {
    let dependencies = dependencies(&rules);
    let (mut stages, mut is_planned) = (Vec::new(), vec![false; rules.len()]);
    loop {
        let is_ready =
            |i: &usize| !is_planned[*i] && dependencies[*i].iter().all(|d| is_planned[*d]);
        let ready: Vec<usize> = (0..rules.len()).filter(is_ready).collect();
        if ready.is_empty() {
            break;
        }
        ready.iter().for_each(|i| is_planned[*i] = true);
        stages.push(ready.iter().map(|i| Arc::clone(&rules[*i])).collect());
    }
    for (rule, _) in rules.iter().zip(is_planned).filter(|(_, is_planned)| !is_planned) {
        let message = format!(
            "{}: the rule cannot be backfilled, because it or one of its input rules reads its \
             own output",
            rule.rule().name
        );
        if stages.is_empty() {
            return Err(Error::invalid(message));
        }
        report.add_failure(message);
    }
    Ok(stages)
}

/// Returns for each rule the indexes of the rules whose output it reads.
///
/// A rule that does not name a metric can still read it, for example through a regular expression
/// or a template. Such a dependency counts only if it creates no cycle.
fn dependencies(rules: &[Arc<SelectedRule>]) -> Vec<Vec<usize>> {
    let (mut dependencies, mut possible) = (vec![Vec::new(); rules.len()], Vec::new());
    for (reader, rule) in rules.iter().enumerate().filter(|(_, at)| at.group.reads_own_tenant()) {
        let inputs = rule.rule().inputs();
        for (writer, other) in rules.iter().enumerate() {
            match inputs.dependency(other.rule()) {
                Some(Dependency::Certain) => dependencies[reader].push(writer),
                Some(Dependency::Possible) => possible.push((reader, writer)),
                None => {}
            }
        }
    }
    // Prefer the dependencies on earlier rules, which a live evaluation also observes.
    possible.sort_by_key(|(reader, writer)| writer > reader);
    for (reader, writer) in possible {
        if !reaches(&dependencies, writer, reader) {
            dependencies[reader].push(writer);
        }
    }
    dependencies
}

/// Returns whether rule `from` is rule `to`, or depends on it directly or indirectly.
fn reaches(dependencies: &[Vec<usize>], from: usize, to: usize) -> bool {
    let (mut pending, mut is_visited) = (vec![from], vec![false; dependencies.len()]);
    while let Some(rule) = pending.pop() {
        if !std::mem::replace(&mut is_visited[rule], true) {
            pending.extend(&dependencies[rule]);
        }
    }
    is_visited[to]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rules::tests::load;

    /// Returns the names of the planned rules, with `|` between stages.
    fn planned(rules: &[&str]) -> String {
        let rules = rules.iter().map(|rule| {
            let group = load(&format!("groups: [{{name: g, rules: [{{{rule}}}]}}]")).unwrap();
            Arc::new(SelectedRule { group, for_each: None })
        });
        let stages = plan(rules.collect(), &mut Report::new(&drop)).unwrap();
        let names = |stage: &Stage| stage.iter().map(|r| r.rule().name.clone()).collect::<String>();
        stages.iter().map(names).collect::<Vec<_>>().join("|")
    }

    #[test]
    fn rules_follow_the_rules_that_they_read() {
        let rules = ["record: c, expr: b + a", "record: b, expr: a", "record: a, expr: up"];
        assert_eq!(planned(&rules), "a|b|c");
        let template = r#"alert: T, expr: up, annotations: {a: '{{ query "a" }}'}"#;
        assert_eq!(planned(&[template, "record: a, expr: up", "record: b, expr: up"]), "ab|T");
    }

    #[test]
    fn fixed_labels_and_unnamed_metrics_create_no_cycle() {
        let info = "alert: I, expr: up, labels: {severity: info}";
        let inhibitor = r#"alert: N, expr: 'ALERTS{severity="info"}', labels: {severity: none}"#;
        assert_eq!(planned(&[inhibitor, info]), "I|N");
        assert_eq!(planned(&["record: a, expr: a_sum / a_count"]), "a");
        assert_eq!(
            planned(&[r#"record: a, expr: 'count({job="j"})'"#, "record: b, expr: a"]),
            "a|b"
        );
    }

    #[test]
    fn cycles_and_their_readers_are_skipped() {
        let rules = [
            "record: a, expr: b",
            "record: b, expr: a",
            "record: c, expr: a",
            "record: d, expr: up",
        ];
        assert_eq!(planned(&rules), "d");
    }
}
