//! Rule groups with parsed expressions and templates, ready for evaluation.

use std::collections::{BTreeMap, BTreeSet};

use varve_model::{Labels, METRIC_NAME, Matcher, TenantId};
use varve_promql::parse::{Options, parse_expr};
use varve_runtime::config::HumanDuration;
use varve_template::Template;

use super::dependencies::Inputs;
use super::format::{GroupConfig, RuleConfig};
use super::metadata::RuleMetadata;
use super::source_tenants::Sources;
use crate::Config;
use crate::schedule::Schedule;
use crate::storage::Scope;
use varve_alerting::alerts::Durations;

/// The unique identity of a group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct GroupKey {
    pub(crate) tenant: TenantId,
    /// The path of the rule file, the name of the Kubernetes object, or the namespace of an
    /// uploaded group.
    pub(crate) file: String,
    pub(crate) name: String,
    pub(crate) each: Option<ForEachValue>,
}

/// The `for_each` label and the value to which a group is restricted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ForEachValue {
    pub(crate) label: String,
    pub(crate) value: String,
}

/// A validated rule group.
#[derive(Clone, Debug)]
pub(crate) struct Group {
    pub(crate) key: GroupKey,
    /// The tenants that the rules read. The results belong to the tenant of `key`.
    pub(crate) sources: Sources,
    pub(crate) schedule: Schedule,
    /// Evaluation interval, in milliseconds.
    pub(crate) interval: i64,
    /// Query offset, in milliseconds.
    pub(crate) offset: i64,
    pub(crate) limit: usize,
    pub(crate) rules: Vec<Rule>,
    /// The names of the metrics that the rules write.
    pub(crate) outputs: BTreeSet<String>,
    /// The definition from which the group was compiled.
    pub(crate) config: GroupConfig,
}

/// A validated recording or alerting rule.
#[derive(Clone, Debug)]
pub(crate) struct Rule {
    /// The name of the recorded metric or of the alert.
    pub(crate) name: String,
    /// The expression in Prometheus' canonical formatting, including any `for_each` matcher.
    pub(crate) expr: String,
    /// The labels of the group and of the rule, with templates unexpanded.
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) kind: Kind,
    /// Number of rules at the start of the group that must be evaluated and written before this
    /// rule, because it may read their output.
    pub(crate) depends_on_first: usize,
}

/// Label or annotation templates by name. Plain text is a template without actions.
pub(crate) type Templates = Vec<(String, Template)>;

#[derive(Clone, Debug)]
pub(crate) enum Kind {
    Record(RuleMetadata),
    Alert { durations: Durations, labels: Templates, annotations: Templates },
}

impl GroupKey {
    /// Creates the key of a group without a `for_each` value.
    pub(crate) fn new(tenant: &TenantId, file: &str, name: &str) -> Self {
        Self { tenant: tenant.clone(), file: file.to_owned(), name: name.to_owned(), each: None }
    }

    /// Sets a placeholder for the `for_each` value, which does not affect whether the rules are valid.
    pub(crate) fn with_any_value(self, for_each: Option<&str>) -> Self {
        let each = for_each.map(|label| ForEachValue { label: label.into(), value: "any".into() });
        Self { each, ..self }
    }

    /// Returns the key as one string. The format must not change, because the hash of the string
    /// determines which ruler owns the group and where its state is stored.
    pub(crate) fn id(&self) -> String {
        let each = self.each.as_ref().map(|each| format!("{}={}", each.label, each.value));
        format!("{}\n{}\n{}\n{}", self.tenant, self.file, self.name, each.unwrap_or_default())
    }

    /// Returns whether both groups have the same tenant and `for_each` value. Rules can move only
    /// between such groups.
    pub(crate) fn has_scope_of(&self, other: &Self) -> bool {
        (&self.tenant, &self.each) == (&other.tenant, &other.each)
    }

    /// Parses the result of [`Self::id`]. The tenant and the `for_each` value are reliable. The file
    /// and the name are ambiguous if either contains a line break.
    pub(crate) fn from_id(id: &str) -> Option<Self> {
        let (tenant, rest) = id.split_once('\n')?;
        let (rest, each) = rest.rsplit_once('\n')?;
        let (file, name) = rest.split_once('\n')?;
        let each = each.split_once('=');
        Some(Self {
            tenant: TenantId::new(tenant).ok()?,
            file: file.to_owned(),
            name: name.to_owned(),
            each: each
                .map(|(label, value)| ForEachValue { label: label.into(), value: value.into() }),
        })
    }
}

impl Group {
    /// Compiles a group definition.
    ///
    /// # Errors
    /// Returns a message that lists every invalid rule with its error.
    pub(crate) fn new(
        key: GroupKey,
        config: &GroupConfig,
        settings: &Config,
        parse_options: &Options,
    ) -> Result<Self, String> {
        let GroupConfig { name, interval, limit, labels, .. } = config;
        if name.is_empty() {
            return Err("group name must not be empty".to_owned());
        }
        let ms_or = |value: Option<HumanDuration>, default| value.unwrap_or(default).as_ms();
        // An interval of 0 selects the default.
        let interval = interval.filter(|interval| interval.as_ms() > 0);
        let interval = ms_or(interval, settings.evaluation_interval);
        let schedule_name = match &key.each {
            Some(each) => format!("{name}{{{}={}}}", each.label, each.value),
            None => name.clone(),
        };
        let mut rules: Vec<Rule> = Vec::with_capacity(config.rules.len());
        let mut errors = Vec::new();
        for (i, rule) in config.rules.iter().enumerate() {
            match Rule::new(rule, labels, key.each.as_ref(), parse_options, &rules) {
                Ok(rule) => rules.push(rule),
                Err(error) => errors.push(format!("group {name:?}, rule {}: {error}", i + 1)),
            }
        }
        if !errors.is_empty() {
            return Err(errors.join("; "));
        }
        Ok(Self {
            schedule: match config.align_evaluation_time_on_interval {
                true => Schedule::aligned(interval),
                false => Schedule::new(interval, &key.file, &schedule_name),
            },
            interval,
            offset: ms_or(config.offset()?, settings.query_offset),
            limit: limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(0),
            outputs: rules.iter().flat_map(Rule::metrics).map(str::to_owned).collect(),
            rules,
            config: config.clone(),
            sources: config.source_tenants.resolve(&key.tenant),
            key,
        })
    }

    /// Returns whether the rules read the tenant to which they write.
    pub(crate) fn reads_own_tenant(&self) -> bool {
        self.sources.contains(&self.key.tenant)
    }

    /// Returns whether one of the group's slots writes its samples at `timestamp`.
    pub(crate) fn has_timestamp(&self, timestamp: i64) -> bool {
        self.schedule.last(timestamp + self.offset) == timestamp + self.offset
    }

    /// Returns the timestamp of the samples of the last slot before `slot`.
    pub(crate) fn timestamp_before(&self, slot: i64) -> i64 {
        self.schedule.last(slot - 1) - self.offset
    }

    /// Returns the scope in which the group's expressions are evaluated.
    pub(crate) fn scope(&self) -> Scope<'_> {
        let GroupKey { tenant, each, .. } = &self.key;
        let strategy = self.config.partial_response_strategy;
        Scope { tenant, sources: &self.sources, strategy, each: each.as_ref() }
    }
}

impl Kind {
    /// Returns whether a template of the rule may run a query.
    pub(crate) fn has_queries(&self) -> bool {
        match self {
            Self::Record(_) => false,
            Self::Alert { labels, annotations, .. } => {
                labels.iter().chain(annotations).any(|(_, template)| template.has_queries())
            }
        }
    }
}

impl Rule {
    fn new(
        config: &RuleConfig,
        group_labels: &BTreeMap<String, String>,
        each: Option<&ForEachValue>,
        parse_options: &Options,
        earlier: &[Self],
    ) -> Result<Self, String> {
        let name = match (config.record.is_empty(), config.alert.is_empty()) {
            (false, true) => &config.record,
            (true, false) => &config.alert,
            _ => return Err("one of 'record' and 'alert' must be set".to_owned()),
        };
        let rule_error = |message: String| format!("{name:?}: {message}");
        let mut expr = parse_expr(&config.expr, parse_options)
            .map_err(|e| rule_error(format!("could not parse expression: {e}")))?;
        if let Some(ForEachValue { label, value }) = each {
            expr.add_matcher(&Matcher::equal(label, value));
        }
        let labels = group_labels.iter().chain(&config.labels);
        let labels: BTreeMap<String, String> =
            labels.map(|(name, value)| (name.clone(), value.clone())).collect();
        if labels.contains_key(METRIC_NAME) {
            return Err(rule_error(format!("invalid label name: {METRIC_NAME}")));
        }
        Labels::from_pairs(&labels).map_err(|e| rule_error(e.to_string()))?;
        let ms = |duration: Option<HumanDuration>| duration.map_or(0, HumanDuration::as_ms);
        let (for_ms, keep_firing_for_ms) = (ms(config.for_duration), ms(config.keep_firing_for));
        let kind = if config.alert.is_empty() {
            let extra = [
                (!config.annotations.is_empty(), "annotations"),
                (for_ms > 0, "for"),
                (keep_firing_for_ms > 0, "keep_firing_for"),
            ];
            if let Some((_, field)) = extra.iter().find(|(set, _)| *set) {
                return Err(rule_error(format!("invalid field '{field}' in recording rule")));
            }
            if name.contains(['{', '}']) {
                return Err(rule_error("invalid recording rule name".to_owned()));
            }
            let metadata = config.metadata.clone().unwrap_or_default();
            Kind::Record(RuleMetadata::new(metadata, &expr).map_err(rule_error)?)
        } else if config.metadata.is_some() {
            return Err(rule_error("invalid field 'metadata' in alerting rule".to_owned()));
        } else {
            let template = |(name, text): (&String, &String)| {
                let parsed = Template::parse(text);
                Ok((name.clone(), parsed.map_err(|e| rule_error(format!("{name}: {e}")))?))
            };
            let templates = |texts: &BTreeMap<_, _>| -> Result<Templates, String> {
                texts.iter().map(template).collect()
            };
            let (labels, annotations) = (templates(&labels)?, templates(&config.annotations)?);
            Kind::Alert { durations: Durations { for_ms, keep_firing_for_ms }, labels, annotations }
        };
        let inputs = Inputs::new(&expr, kind.has_queries());
        let is_read = |earlier: &Self| inputs.dependency(earlier).is_some();
        let depends_on_first = earlier.iter().rposition(is_read).map_or(0, |last| last + 1);
        Ok(Self { name: name.clone(), expr: expr.to_string(), labels, kind, depends_on_first })
    }

    pub(crate) fn is_recording(&self) -> bool {
        matches!(self.kind, Kind::Record(_))
    }
}

#[cfg(test)]
mod tests {
    use crate::rules::tests::load;

    #[test]
    fn rules_depend_on_earlier_rules_whose_output_they_may_read() {
        let rules = [
            ("record: a", "up", 0),
            ("record: b:rate", "rate(x[5m])", 0),
            ("alert: C", "sum(a) > 1", 1),
            ("record: d", "max_over_time(x[5m]) + 1", 0),
            ("record: e", "{__name__=~\"b:.+\"}", 2),
            ("record: f", "ALERTS{alertname=\"C\"}", 3),
            ("record: g", "{job=\"j\"}", 6),
            ("record: h", "info(x)", 7),
            ("record: a", "x", 0),
            ("alert: I, annotations: {a: '{{ query \"x\" }}'}", "x", 9),
            ("alert: J, annotations: {a: '{{ $value }}'}", "x", 0),
            ("record: k", "d_bucket", 4),
        ];
        let text: String = rules
            .iter()
            .map(|(rule, expr, _)| format!("  - {{{rule}, expr: '{expr}'}}\n"))
            .collect();
        let group = load(&format!("groups:\n- name: n\n  rules:\n{text}")).unwrap();
        for ((rule, expr, depends_on_first), compiled) in rules.iter().zip(&group.rules) {
            assert_eq!(compiled.depends_on_first, *depends_on_first, "{rule}: {expr}");
        }
    }
}
