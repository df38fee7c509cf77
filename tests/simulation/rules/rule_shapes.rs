//! Generates rules in the shapes of kube-prometheus, Sloth and Pyrra.

use rand::RngExt;
use rand::rngs::StdRng;

use super::faulty_querier::{ERROR_MARKER, HEAVY_MARKER, SLOW_MARKER, TIMEOUT_MARKER};
use super::generate::pick;
use super::rule_files::{Condition, Model, Rule};
use super::scenario::{Cluster, NEVER};

/// The recorded metric that all SLOs share.
const SLI: &str = "slo:sli_error:ratio";
/// The recorded metric whose series end in almost every evaluation.
pub(super) const CHURN: &str = "ticks:by_sum";

/// Returns the rules of a schedule. The rules of a group are adjacent.
pub(super) fn generate(random: &mut StdRng, clusters: &[Cluster], duration: i64) -> Vec<Rule> {
    let interval = clusters.iter().map(|cluster| cluster.interval).max().unwrap();
    let mut shapes = Shapes {
        clusters: clusters.len(),
        scrape_interval: interval,
        duration,
        slos: 0,
        rules: Vec::new(),
        random,
    };
    shapes.target_down();
    shapes.tick_sum();
    for _ in 0..shapes.random.random_range(1..=2) {
        match shapes.random.random_range(0..20) {
            0..=4 => shapes.absent(),
            5..=7 => shapes.unless(),
            8..=10 => shapes.target_down(),
            11..=13 => shapes.sloth(None),
            14..=16 => shapes.pyrra(),
            17 => shapes.sloth(Some(SLOW_MARKER)),
            _ => {
                let marker = pick(shapes.random, &[TIMEOUT_MARKER, ERROR_MARKER]);
                shapes.sloth(Some(marker));
                shapes.sloth(None);
            }
        }
    }
    if shapes.random.random_bool(0.02) {
        // These groups meet their interval only if they run concurrently.
        (0..10).for_each(|_| shapes.sloth(Some(HEAVY_MARKER)));
    }
    shapes.rules.into_iter().flat_map(with_churn).collect()
}

/// Follows a permanent sum of the ticks with a rule that records a new series for each new sum.
fn with_churn(rule: Rule) -> impl Iterator<Item = Rule> {
    let is_sum = rule.model.is_some_and(|model| model.condition == Condition::TickSum);
    let churn = (is_sum && rule.deleted_at == NEVER).then(|| {
        let expr = format!(r#"count_values without () ("sum", {})"#, rule.expr);
        Rule { name: CHURN.to_owned(), expr, model: None, ..rule.clone() }
    });
    [rule].into_iter().chain(churn)
}

struct Shapes<'a> {
    random: &'a mut StdRng,
    clusters: usize,
    /// The longest scrape interval.
    scrape_interval: i64,
    duration: i64,
    slos: usize,
    rules: Vec<Rule>,
}

/// The properties that the rules of one shape share.
struct Family {
    id: String,
    interval: i64,
    for_each: bool,
    model: Model,
}

impl Family {
    /// Returns an expression for the newest samples of a metric.
    fn select(&self, metric: &str, matcher: &str) -> String {
        let cluster = self.model.cluster.map(|cluster| format!("cluster=\"c{cluster}\","));
        let selector = format!("{metric}{{{}{matcher}}}", cluster.unwrap_or_default());
        match self.model.window {
            Some(window) => format!("last_over_time({selector}[{window}s])"),
            None => selector,
        }
    }

    fn aggregate(&self, operator: &str, expr: &str) -> String {
        let by = if self.model.by_cluster && !self.for_each { " by (cluster) " } else { "" };
        format!("{operator}{by}({expr})")
    }

    fn record(&self, group: &str, name: &str, expr: String) -> Rule {
        Rule {
            group: format!("{}-{group}", self.id),
            interval: self.interval,
            for_each: self.for_each,
            name: name.to_owned(),
            id: self.id.clone(),
            expr,
            pending: None,
            deleted_at: NEVER,
            model: None,
        }
    }

    fn alert(&self, group: &str, name: &str, expr: String) -> Rule {
        let (pending, model) = (Some(self.model.pending), Some(self.model));
        Rule { pending, model, ..self.record(group, name, expr) }
    }
}

impl Shapes<'_> {
    fn family(&mut self, condition: Condition) -> Family {
        let random = &mut *self.random;
        let for_each = random.random_bool(0.4);
        let is_filtered = !for_each && random.random_bool(0.4);
        let is_instant = self.scrape_interval <= 60 && random.random_bool(0.4);
        let model = Model {
            condition,
            window: (!is_instant).then_some((3 * self.scrape_interval).max(120)),
            cluster: is_filtered.then(|| random.random_range(0..self.clusters)),
            by_cluster: for_each || is_filtered || random.random_bool(0.8),
            chain: 0,
            pending: pick(random, &[0, 0, 60, 120, 300]),
            reads_alerts: false,
            is_slow: false,
        };
        // The name of a group determines its evaluation times, so it must vary with the seed.
        let id = format!("r{}x{}", self.rules.len(), random.random_range(0..1000));
        Family { id, interval: pick(random, &[30, 60, 60, 60, 60]), for_each, model }
    }

    fn deletion_time(&mut self, probability: f64) -> i64 {
        let time = self.random.random_range(self.duration / 3..self.duration - 300);
        if self.random.random_bool(probability) { time } else { NEVER }
    }

    /// Adds `TargetDown`, sometimes with a reader of `ALERTS` and an unrelated slow alert.
    fn target_down(&mut self) {
        let mut family = self.family(Condition::TargetDown);
        let down = family.aggregate("count", &format!("{} == 0", family.select("up", "")));
        let rule = family.alert("general", "TargetDown", down);
        if self.random.random_bool(0.75) {
            let deleted_at = self.deletion_time(0.05);
            return self.rules.push(Rule { deleted_at, ..rule });
        }
        self.rules.push(rule);
        (family.model.chain, family.model.reads_alerts) = (1, true);
        let id = &family.id;
        let alerts = format!(r#"ALERTS{{alertname="TargetDown",alertstate="firing",id="{id}"}}"#);
        let group = pick(self.random, &["general", "escalation"]);
        let reader = family.alert(group, "Escalation", family.aggregate("count", &alerts));
        self.rules.push(Rule { pending: Some(0), ..reader });
        if self.random.random_bool(0.4) {
            let marker = pick(self.random, &[SLOW_MARKER, TIMEOUT_MARKER]);
            let slow = family.alert("slow", "Slow", format!("sum(ticks) == -{marker}"));
            self.rules.push(Rule { for_each: false, model: None, ..slow });
        }
    }

    /// Adds a recording rule, and sometimes a rule with the same name that is deleted later.
    fn tick_sum(&mut self) {
        for deleted_at in [NEVER, self.deletion_time(0.25)] {
            let family = self.family(Condition::TickSum);
            let sum = family.aggregate("sum", &family.select("ticks", ""));
            // Only the results of these rules differ, and not their names or their fixed labels.
            let expr = format!(r#"label_replace({sum}, "id", "{}", "", "")"#, family.id);
            let rule = family.record("sum", "ticks:sum", expr);
            let is_first = !self.rules.iter().any(|other| other.name == rule.name);
            if is_first || deleted_at != NEVER {
                self.rules.push(Rule { deleted_at, model: Some(family.model), ..rule });
            }
        }
    }

    fn absent(&mut self) {
        let mut family = self.family(Condition::Absent);
        if !family.for_each {
            family.model.cluster = Some(self.random.random_range(0..self.clusters));
            family.model.by_cluster = true;
        }
        let heartbeat = family.select("heartbeat", "");
        let expr = match family.model.window {
            Some(_) => heartbeat.replace("last_over_time", "absent_over_time"),
            None => format!("absent({heartbeat})"),
        };
        self.rules.push(family.alert("absent", "HeartbeatAbsent", expr));
    }

    fn unless(&mut self) {
        let mut family = self.family(Condition::Unless);
        family.model.by_cluster = true;
        let count = |metric| family.aggregate("count", &family.select(metric, ""));
        let expr = format!("{} unless {}", count("up"), count("heartbeat"));
        self.rules.push(family.alert("unless", "HeartbeatMissing", expr));
    }

    /// Returns a new SLO, its error ratio, and the selector of its recorded ratio.
    fn slo(&mut self, allows_for_each: bool) -> (Family, String, String) {
        let mut family = self.family(Condition::Errors(self.slos));
        family.for_each &= allows_for_each;
        let errors = family.select("errors", &format!("slo=\"{}\"", self.slos));
        self.slos += 1;
        let (ratio, recorded) =
            (family.aggregate("max", &errors), format!("{SLI}{{id=\"{}\"}}", family.id));
        (family, ratio, recorded)
    }

    /// Adds an SLO with separate groups for its indicators, its metadata and its alert.
    fn sloth(&mut self, marker: Option<&str>) {
        let (mut family, mut ratio, recorded) = self.slo(marker.is_none());
        if let Some(marker) = marker {
            ratio = format!("clamp_max({ratio}, {marker})");
            (family.interval, family.model.pending, family.model.is_slow) = (60, 0, true);
        }
        let reads_metadata = marker.is_none() && self.random.random_bool(0.3);
        family.model.chain = 1 + i64::from(reads_metadata);
        let burn_rate = format!("slo:burn_rate{{id=\"{}\"}}", family.id);
        let input = if reads_metadata { &burn_rate } else { &recorded };
        let mut alert = family.alert("alerts", "ErrorBudgetBurn", format!("{input} > 0.5"));
        alert.model.take_if(|_| matches!(marker, Some(TIMEOUT_MARKER | ERROR_MARKER)));
        self.rules.extend([
            family.record("sli", SLI, ratio),
            family.record(
                "sli",
                "slo:sli_error:ratio30d",
                format!("avg_over_time({recorded}[1h])"),
            ),
            family.record("meta", "slo:burn_rate", format!("{recorded} / 1")),
            alert,
        ]);
    }

    /// Adds an SLO whose alert is in the group of its recording rule.
    fn pyrra(&mut self) {
        let (family, ratio, recorded) = self.slo(true);
        let alert = family.alert("slo", "ErrorBudgetBurn", format!("{recorded} > 0.5"));
        self.rules.extend([family.record("slo", SLI, ratio), alert]);
    }
}
