//! The samples that each store holds, and their union as a request may see it.
//!
//! The stores with one label value share the series of the pods `*-common`. Each store also has its own
//! pods. A pod's name starts with its namespace, so that any response reveals a forbidden series.

use std::collections::BTreeMap;

use varve_model::TimeRange;
use varve_tests::remote_write::series;
use varve_wire::prompb::v1::{Exemplar, Label, TimeSeries};

use super::topology::{Fault, HOUR_MS, Kind, Topology};

pub(super) const TENANTS: [&str; 2] = ["a", "b"];
pub(super) const REPLICA_LABEL: &str = "prometheus_replica";
/// The selector for all series that do not change during a test.
pub(super) const ALL_SERIES: &str = "{__name__=~'load|requests_total|target_info|pod:load'}";

const SCRAPE_INTERVAL_MS: i64 = 60_000;
/// The offset of the scrapes, which keeps them away from the boundaries of windows.
const SCRAPE_OFFSET_MS: i64 = 7_000;
/// The error of the samples that a store holds outside its time bound.
const HIDDEN_ERROR: f64 = 1e6;

pub(super) type Labels = BTreeMap<&'static str, String>;

#[derive(Clone, Default)]
pub(super) struct Series {
    pub(super) samples: BTreeMap<i64, f64>,
    exemplars: BTreeMap<i64, f64>,
}

#[derive(Clone, Default)]
pub(super) struct Samples(pub(super) BTreeMap<Labels, Series>);

/// A label and a value that a user's access matchers exclude.
pub(super) type Forbidden = Option<(&'static str, &'static str)>;

/// The properties of a request that determine which samples it reads.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct View {
    pub(super) tenants: &'static [&'static str],
    pub(super) forbidden: Forbidden,
    pub(super) replica_labels: &'static [&'static str],
    pub(super) scope: Scope,
    pub(super) fault: Option<Fault>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Scope {
    All,
    /// The endpoint replaces the other stores with its label value, at all times.
    LocalHistory,
    /// Only the endpoint's stored series, as in remote read.
    Stored,
}

impl Samples {
    /// Returns the series for a write request, with the oldest sample first.
    pub(super) fn to_request(&self) -> Vec<TimeSeries> {
        let exemplar = |(time, value): (&i64, &f64)| Exemplar {
            labels: vec![Label { name: "trace_id".into(), value: time.to_string() }],
            value: *value,
            timestamp: *time,
        };
        let convert = |(labels, one): (&Labels, &Series)| {
            let labels: Vec<_> =
                labels.iter().map(|(name, value)| (*name, value.as_str())).collect();
            let exemplars = one.exemplars.iter().map(exemplar).collect();
            TimeSeries { exemplars, ..series(&labels, &Vec::from_iter(one.samples.clone())) }
        };
        let mut all: Vec<_> =
            self.0.iter().filter(|(_, one)| !one.samples.is_empty()).map(convert).collect();
        all.sort_by_key(|one| one.samples[0].timestamp);
        all
    }

    fn add(&mut self, labels: Labels, series: &Series, times: TimeRange) {
        let into = self.0.entry(labels).or_default();
        into.samples.extend(series.samples.iter().filter(|(time, _)| times.contains(**time)));
        into.exemplars.extend(series.exemplars.iter().filter(|(time, _)| times.contains(**time)));
    }
}

fn value(metric: &str, salt: i64, minute: i64) -> f64 {
    match metric {
        "target_info" => 1.0,
        "requests_total" => (3 * ((minute + 41 * salt) % 173)) as f64,
        _ if (minute + salt) % 97 == 0 => 500.0,
        _ => (1 + (minute * 7 + salt) % 11) as f64,
    }
}

impl Topology {
    /// Returns the series that the store `at` holds for a tenant, without external labels. A store
    /// without tenants holds the series of the first tenant.
    pub(super) fn samples(&self, at: usize, tenant: &str) -> Samples {
        let store = &self.stores[at];
        let mut targets =
            vec![(format!("{tenant}{at}"), 1 + at as i64, None, "load requests_total target_info")];
        if tenant == TENANTS[0] {
            targets.push((
                format!("common-{}", store.region),
                0,
                None,
                "load requests_total target_info",
            ));
        }
        if store.kind == Kind::Local && self.has_rule_results {
            let region = self.stores.last().map(|last| last.region);
            targets.push((format!("recorded-{tenant}"), 9, region, "load pod:load"));
        }
        let mut all = Samples::default();
        for (pod, salt, region, metrics) in targets {
            for (namespace, salt) in [("shop", salt), ("payroll", salt + 20)] {
                for metric in metrics.split(' ') {
                    let pod = format!("{namespace}-{pod}");
                    let labels = [
                        ("__name__", metric),
                        ("job", "api"),
                        ("namespace", namespace),
                        ("instance", &pod),
                    ];
                    let version = (metric == "target_info").then_some(("version", "1"));
                    let labels = labels
                        .into_iter()
                        .chain(region.map(|value| ("region", value)))
                        .chain(version);
                    all.0.insert(
                        labels.map(|(name, value)| (name, value.to_owned())).collect(),
                        self.scrape(at, metric, salt),
                    );
                }
            }
        }
        all
    }

    fn scrape(&self, at: usize, metric: &str, salt: i64) -> Series {
        let (store, mut series) = (&self.stores[at], Series::default());
        let has_exemplars = metric == "requests_total"
            && store.data.is_raw()
            && (store.kind.is_varve() || store.kind == Kind::Prometheus);
        for minute in if store.is_recent { 180 } else { 0 }..480 {
            let time = self.range.start + minute * SCRAPE_INTERVAL_MS + SCRAPE_OFFSET_MS;
            let error = match self.served(at).contains(time) {
                true => 0.0,
                // A window with samples on both sides of a bound cannot be divided.
                false if !store.data.is_raw() && self.switch_ms % HOUR_MS != 0 => continue,
                false => HIDDEN_ERROR,
            };
            series.samples.insert(time, value(metric, salt, minute) + error);
            series.exemplars.extend((has_exemplars && minute % 100 == 0).then_some((time, error)));
        }
        series
    }

    /// Returns the labels of the concurrently written series with the given number.
    pub(super) fn live_labels(number: usize) -> Labels {
        [("__name__", "live".to_owned()), ("number", number.to_string())].into()
    }

    /// Returns the union of the samples that `view` includes.
    pub(super) fn union(&self, view: &View) -> Samples {
        let mut all = Samples::default();
        for (at, store) in self.stores.iter().enumerate() {
            let times = match view.scope {
                _ if view.fault == Some(Fault::Unreachable(at)) => continue,
                Scope::LocalHistory | Scope::Stored if at == 0 => TimeRange::ALL,
                Scope::LocalHistory if store.region == self.stores[0].region => continue,
                Scope::Stored => continue,
                Scope::All | Scope::LocalHistory => self.served(at),
            };
            let tenants = if store.kind.is_varve() { view.tenants } else { &TENANTS[..1] };
            let is_intact = |tenant: &&&str| {
                view.fault != Some(Fault::Incomplete(at)) || **tenant != TENANTS[0]
            };
            let mut held: Vec<_> = tenants
                .iter()
                .filter(is_intact)
                .flat_map(|tenant| self.samples(at, tenant).0)
                .collect();
            if self.has_writes && store.kind.is_varve() {
                held.push((
                    Self::live_labels(0),
                    Series { samples: [(self.live_ms, 1.0)].into(), ..Series::default() },
                ));
            }
            for (mut labels, series) in held {
                if view.scope != Scope::Stored {
                    labels.entry("region").or_insert_with(|| store.region.to_owned());
                }
                if view
                    .forbidden
                    .is_some_and(|(name, value)| labels.get(name).is_some_and(|own| own == value))
                {
                    continue;
                }
                if !store.kind.is_varve() {
                    labels.insert(REPLICA_LABEL, at.to_string());
                    labels.retain(|name, _| !view.replica_labels.contains(name));
                }
                all.add(labels, &series, times);
            }
        }
        all
    }
}
