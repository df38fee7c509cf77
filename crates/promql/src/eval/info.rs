//! The `info` function, which adds the labels of info metrics such as `target_info` to series with
//! the same job and instance.
//!
//! Follows promql/info.go in Prometheus. Each step uses the newest sample of each info metric. The
//! labels are built once for each combination of info series.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use varve_model::{
    Error, Labels, METRIC_NAME, MatchOp, Matcher, is_metadata_label, literal_pattern,
};

use super::added_labels::AddedLabels;
use super::context::Context;
use super::row::{Batch, Row, is_absent};
use super::select::{self, SampleProperty};
use super::stream::{collect_batch, merge_duplicates};
use crate::ast::ValueType;
use crate::plan::{Info, Node, Op, Select};

/// The labels that identify the target of a series.
const IDENTIFYING: [&str; 2] = ["instance", "job"];

/// The name of an info metric and the values of the identifying labels.
type Key = (String, [String; 2]);

/// Evaluates `info`.
pub(crate) async fn info(ctx: &Context<'_>, node: &Node, call: &Info) -> Result<Batch, Error> {
    let Batch { rows, guard } = collect_batch(ctx, super::vector(ctx, &call.arg)).await?;
    let (names, data): (Vec<_>, Vec<_>) =
        call.matchers.iter().cloned().partition(|m| m.name() == METRIC_NAME);
    let names = effective_names(names)?;
    // Series that are themselves info series are returned unchanged.
    let is_info = |row: &Row| {
        let name = row.labels.metric_name();
        Matcher::try_all(&names, |_| name, |_| ctx.check())
    };
    let ignored = rows.iter().map(is_info).collect::<Result<Vec<bool>, _>>()?;
    let mut infos = Vec::new();
    let mut guards = ctx.reserve(0, 0)?;
    for identifying in target_matchers(&rows, &ignored)? {
        let matchers = [identifying, data.clone(), names.clone()].concat();
        let Batch { rows, guard } = fetch(ctx, node, call, matchers).await?;
        infos.extend(rows);
        guards.merge(guard);
    }
    let join = InfoJoin::new(&data, &infos);
    let out = join.rows(ctx, &rows, &ignored)?;
    drop(guard);
    ctx.batch(merge_duplicates(out)?)
}

/// Returns the matchers for the names of the info metrics.
///
/// The default is `target_info`. If all given matchers are negative, they are applied to all
/// `*_info` metrics.
fn effective_names(names: Vec<Matcher>) -> Result<Vec<Matcher>, Error> {
    let matcher = |op, value: &str| {
        Matcher::new(op, METRIC_NAME, value).map_err(|e| Error::execution(e.to_string()))
    };
    if names.is_empty() {
        return Ok(vec![matcher(MatchOp::Equal, "target_info")?]);
    }
    if names.iter().any(|m| matches!(m.op(), MatchOp::Equal | MatchOp::Regex)) {
        return Ok(names);
    }
    let mut all = vec![matcher(MatchOp::Regex, ".+_info")?];
    all.extend(names);
    Ok(all)
}

/// Returns the sets of `instance` and `job` matchers that select the info series for `rows`. Series
/// that have only `instance`, only `job`, or both labels each get a separate set.
fn target_matchers(rows: &[Row], ignored: &[bool]) -> Result<Vec<Vec<Matcher>>, Error> {
    let mut patterns: BTreeMap<[bool; 2], [BTreeSet<&str>; 2]> = BTreeMap::new();
    for (row, _) in rows.iter().zip(ignored).filter(|(_, i)| !**i) {
        let values = IDENTIFYING.map(|name| row.labels.get(name));
        let present = values.map(|v| !v.is_empty());
        if present != [false, false] {
            let sets = patterns.entry(present).or_default();
            values.into_iter().zip(sets).filter(|(v, _)| !v.is_empty()).for_each(|(v, set)| {
                set.insert(v);
            });
        }
    }
    let matcher = |name: &str, values: &BTreeSet<&str>| match values.is_empty() {
        true => Matcher::new(MatchOp::Equal, name, ""),
        false => Matcher::new(MatchOp::Regex, name, &literal_pattern(values.iter().copied())),
    };
    let sets = patterns.into_values().map(|sets| {
        let pairs = IDENTIFYING.iter().zip(&sets);
        pairs.map(|(name, values)| matcher(name, values)).collect::<Result<Vec<_>, _>>()
    });
    sets.collect::<Result<_, _>>().map_err(|e| Error::execution(e.to_string()))
}

/// Selects the info series. At each step, the returned rows hold the timestamp of the selected
/// sample instead of its value.
async fn fetch(
    ctx: &Context<'_>,
    node: &Node,
    call: &Info,
    matchers: Vec<Matcher>,
) -> Result<Batch, Error> {
    let select = Select {
        matchers: matchers.into(),
        lookup: call.lookup,
        lookback: call.lookback,
        fetch_lookback: call.lookback,
        smoothed: false,
        stats_only: false,
        max_resolution: call.max_resolution,
    };
    let Node { id, scope, span, grid, .. } = *node;
    let selector = Node { id, scope, span, value_type: ValueType::Vector, grid, op: Op::Empty };
    let batch =
        collect_batch(ctx, select::rows(ctx, &selector, &select, SampleProperty::FloatTime))
            .await?;
    if let Some(row) = batch.rows.iter().find(|r| r.has_histograms()) {
        let message = format!("this should be an info metric, with float samples: {}", *row.labels);
        return Err(Error::execution(message));
    }
    Ok(batch)
}

fn key(name: &str, labels: &Labels) -> Key {
    (name.to_owned(), IDENTIFYING.map(|n| labels.get(n).to_owned()))
}

struct InfoJoin<'a> {
    data: &'a [Matcher],
    infos: &'a [Row],
    /// The names of the info metrics.
    names: BTreeSet<&'a str>,
    /// The indexes of the info series for each metric name and target.
    by_key: HashMap<Key, Vec<usize>>,
}

impl<'a> InfoJoin<'a> {
    fn new(data: &'a [Matcher], infos: &'a [Row]) -> Self {
        let names = infos.iter().map(|r| r.labels.metric_name()).collect();
        let mut by_key: HashMap<Key, Vec<usize>> = HashMap::new();
        for (i, row) in infos.iter().enumerate() {
            by_key.entry(key(row.labels.metric_name(), &row.labels)).or_default().push(i);
        }
        Self { data, infos, names, by_key }
    }

    fn rows(&self, ctx: &Context<'_>, base: &[Row], ignored: &[bool]) -> Result<Vec<Row>, Error> {
        self.check_newest(base)?;
        let (mut out, mut added) = (Vec::with_capacity(base.len()), AddedLabels::new(ctx)?);
        for (row, ignored) in base.iter().zip(ignored) {
            ctx.check()?;
            let first = out.len();
            match ignored {
                true => out.push(row.clone()),
                false => self.enrich(row, &mut out)?,
            }
            let bytes: usize = out[first..].iter().map(|new| new.labels.memory()).sum();
            added.add(ctx, bytes.saturating_sub(row.labels.memory()))?;
        }
        Ok(out)
    }

    /// Returns an error if two info series of the same metric and target have samples with the same
    /// timestamp.
    fn check_newest(&self, base: &[Row]) -> Result<(), Error> {
        for series in self.by_key.values().filter(|s| s.len() > 1) {
            let steps = self.infos[series[0]].floats.len();
            for step in (0..steps).filter(|s| base.iter().any(|r| r.has(*s))) {
                let mut newest: Option<(usize, f64)> = None;
                for i in series {
                    let t = self.infos[*i].floats[step];
                    match newest {
                        _ if is_absent(t) => {}
                        Some((j, n)) if n == t => {
                            let ms = (t * 1000.0).round();
                            let message = format!(
                                "found duplicate series for info metric: existing {} @ {ms}, new {} @ {ms}",
                                *self.infos[j].labels, *self.infos[*i].labels
                            );
                            return Err(Error::execution(message));
                        }
                        Some((_, n)) if n > t => {}
                        _ => newest = Some((*i, t)),
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns the info series in `series` with the newest sample at a step.
    fn newest(&self, series: &[usize], step: usize) -> Option<usize> {
        let present = series.iter().filter(|i| !is_absent(self.infos[**i].floats[step]));
        let newest = present
            .max_by(|a, b| self.infos[**a].floats[step].total_cmp(&self.infos[**b].floats[step]));
        newest.copied()
    }

    /// Adds info labels to a row, splitting it if different info series apply at different steps.
    fn enrich(&self, row: &Row, out: &mut Vec<Row>) -> Result<(), Error> {
        let none = Vec::new();
        let keys = self.names.iter().map(|name| key(name, &row.labels));
        let candidates: Vec<&Vec<usize>> =
            keys.map(|k| self.by_key.get(&k).unwrap_or(&none)).collect();
        let mut built: HashMap<Vec<usize>, Option<usize>> = HashMap::new();
        for step in (0..row.floats.len()).filter(|s| row.has(*s)) {
            let chosen: Vec<usize> =
                candidates.iter().filter_map(|c| self.newest(c, step)).collect();
            let at = match built.get(&chosen) {
                Some(at) => *at,
                None => {
                    let at = self.labels(&row.labels, &chosen)?.map(|labels| {
                        let mut enriched = Row::empty(labels, row.floats.len());
                        enriched.drop_name = row.drop_name;
                        out.push(enriched);
                        out.len() - 1
                    });
                    built.insert(chosen, at);
                    at
                }
            };
            if let Some(at) = at {
                out[at].set(step, row.cell(step));
            }
        }
        Ok(())
    }

    /// Returns `base` extended with the labels of the chosen info series.
    ///
    /// Returns `None` if there is no info series but the selector requires one of its labels.
    fn labels(&self, base: &Labels, chosen: &[usize]) -> Result<Option<Labels>, Error> {
        if chosen.is_empty() {
            let required = self.data.iter().any(|m| !m.matches_empty());
            return Ok((!required).then(|| base.clone()));
        }
        let mut added = Labels::empty().builder();
        for i in chosen {
            for (name, value) in &*self.infos[*i].labels {
                let requested = self.data.is_empty() || self.data.iter().any(|m| m.name() == name);
                if is_metadata_label(name) || !requested {
                    continue;
                }
                let before = added.get(name);
                if !before.is_empty() && before != value {
                    let message = format!("conflicting label: {name}");
                    return Err(Error::execution(message));
                }
                if base.get(name).is_empty() {
                    added.set(name, value);
                }
            }
        }
        let mut builder = base.builder();
        for (name, value) in &added.build() {
            builder.set(name, value);
        }
        Ok(Some(builder.build()))
    }
}
