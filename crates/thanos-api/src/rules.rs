//! The `Rules` service: a tenant's rules and alerts.

use std::collections::HashMap;

use futures::stream::{self, BoxStream, StreamExt};
use tonic::{Request, Response, Status};
use varve_model::Labels;
use varve_wire::thanos::alert::State;
use varve_wire::thanos::rules_request::Kind;
use varve_wire::thanos::rules_server::Rules;
use varve_wire::thanos::{
    Alert, AlertingRule, LabelSet, RecordingRule, Rule, RuleGroup, RulesRequest, RulesResponse,
    Time, rule, to_thanos_labels,
};
use varve_wire::v1;

use crate::Endpoint;
use crate::endpoint::{respond, to_status};

type Frames = BoxStream<'static, Result<RulesResponse, Status>>;

#[tonic::async_trait]
impl Rules for Endpoint {
    type RulesStream = Frames;

    async fn rules(&self, request: Request<RulesRequest>) -> Result<Response<Frames>, Status> {
        let (tenant, kind) = (self.tenant(&request)?, request.get_ref().kind());
        let has_requested_kind =
            |rule: &v1::Rule| kind == Kind::All || rule.alerting == (kind == Kind::Alerting);
        let group = |group: v1::RuleGroup| RuleGroup {
            name: group.name,
            file: group.file,
            rules: group
                .rules
                .into_iter()
                .filter(has_requested_kind)
                .map(|rule| self.rule(rule))
                .collect(),
            interval: group.interval,
            evaluation_time: group.evaluation_time,
            last_evaluation: time(group.last_evaluation_ms),
            limit: group.limit,
        };
        let groups =
            self.rules.groups(tenant.clone()).await.map_err(to_status)?.into_iter().map(group);
        let frames: Vec<_> = groups.map(|group| Ok(RulesResponse { group: Some(group) })).collect();
        Ok(respond(tenant, stream::iter(frames).boxed(), None))
    }
}

impl Endpoint {
    fn rule(&self, rule: v1::Rule) -> Rule {
        let v1::Rule { name, query, last_error, evaluation_time, .. } = rule;
        let (labels, last_evaluation) = (self.labels(&rule.labels), time(rule.last_evaluation_ms));
        let health = match (last_evaluation, last_error.as_str()) {
            (None, _) => "unknown".to_owned(),
            (_, "") => "ok".to_owned(),
            _ => "err".to_owned(),
        };
        if !rule.alerting {
            let rule = RecordingRule {
                name,
                query,
                labels,
                health,
                last_error,
                evaluation_time,
                last_evaluation,
            };
            return Rule { kind: Some(rule::Kind::Recording(rule)) };
        }
        let alerts: Vec<Alert> = rule.alerts.into_iter().map(|alert| self.alert(alert)).collect();
        let rule = AlertingRule {
            state: alerts.iter().map(Alert::state).max().unwrap_or(State::Inactive).into(),
            duration: rule.duration,
            keep_firing_for: rule.keep_firing_for,
            annotations: annotations(&rule.annotations),
            name,
            query,
            labels,
            alerts,
            health,
            last_error,
            evaluation_time,
            last_evaluation,
        };
        Rule { kind: Some(rule::Kind::Alerting(rule)) }
    }

    fn alert(&self, alert: v1::Alert) -> Alert {
        Alert {
            labels: self.labels(&alert.labels),
            annotations: annotations(&alert.annotations),
            state: if alert.firing { State::Firing } else { State::Pending }.into(),
            active_at: time(alert.active_at_ms),
            value: alert.value,
        }
    }

    /// Converts labels and adds the cluster label, which lets Thanos distinguish identical rules of
    /// different clusters.
    fn labels(&self, pairs: &HashMap<String, String>) -> Option<LabelSet> {
        Some(LabelSet {
            labels: to_thanos_labels(&self.label.add(&Labels::from_pairs(pairs).ok()?)),
        })
    }
}

fn annotations(pairs: &HashMap<String, String>) -> Option<LabelSet> {
    Some(LabelSet { labels: to_thanos_labels(&Labels::from_pairs(pairs).ok()?) })
}

/// Converts milliseconds since the epoch to a Thanos time. 0 means never.
fn time(ms: i64) -> Option<Time> {
    (ms > 0).then_some(Time { seconds: ms / 1000, nanos: (ms % 1000) as i32 * 1_000_000 })
}
