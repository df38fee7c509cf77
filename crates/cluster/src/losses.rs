//! The records of samples that may be permanently lost, and their acknowledgment.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};
use ulid::Ulid;
use varve_model::date::CivilTime;
use varve_model::{Error, ErrorKind, TimeRange, WINDOW_MS};
use varve_wire::nodes::node_label;
use varve_wire::v1::ClusterProblem;

use crate::Table;
use crate::problems::problem;

/// A time range in which samples may be permanently lost. A loss is recorded when a node is
/// forgotten or restored from a backup, and too few other replicas held its samples.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Loss {
    /// The ID of the node that held the samples, or 0 if the bucket has lost them.
    pub node: u64,
    /// The name of that node; may be empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Start of the range, in milliseconds since the epoch; `i64::MIN` if unknown.
    pub from_ms: i64,
    /// End of the range, in milliseconds since the epoch.
    pub to_ms: i64,
    /// The time after which the node accepted the samples, in milliseconds since the epoch. Set only
    /// if the start of the range is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accepted_after_ms: Option<i64>,
    /// The partitions that held the samples. Only tenants that reach one of them are affected.
    /// `None` if any tenant may be affected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partitions: Option<BTreeSet<u32>>,
    /// The only affected tenant, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
}

/// A loss that an operator has accepted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcknowledgedLoss {
    /// The period and the cause, as a message for users.
    pub summary: String,
    /// The time of the acknowledgment, in milliseconds since the epoch.
    pub acknowledged_ms: i64,
    /// The record of the loss, or `None` if the table has not listed it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loss: Option<Loss>,
}

impl Loss {
    /// Creates the record of samples that the bucket has lost.
    pub fn of_bucket(tenant: Option<String>, from_ms: i64, to_ms: i64) -> Self {
        let (name, accepted_after_ms, partitions) = Default::default();
        Self { node: 0, name, from_ms, to_ms, accepted_after_ms, partitions, tenant }
    }

    /// Returns the loss for a tenant whose samples can be up to `late_ms` old when they arrive.
    ///
    /// A disk holds only unshipped samples, so this age limits an unknown start. The bucket can lose
    /// samples of any age.
    #[must_use]
    pub fn bounded(&self, late_ms: i64) -> Self {
        let mut loss = self.clone();
        if self.has_unknown_start() {
            let accepted_ms = self.accepted_after_ms.unwrap_or(i64::MIN).min(self.to_ms);
            // Samples wait for the end of their window and for the upload.
            loss.from_ms = accepted_ms.saturating_sub(2 * WINDOW_MS).saturating_sub(late_ms);
        }
        loss
    }

    /// Returns whether a disk was lost, and the start of the range is unknown.
    fn has_unknown_start(&self) -> bool {
        self.node != 0 && self.from_ms == i64::MIN
    }

    /// Returns whether samples in `range` may be lost.
    pub fn overlaps(&self, range: TimeRange) -> bool {
        self.from_ms <= range.end && self.to_ms > range.start
    }
}

fn utc(ms: i64) -> String {
    format!("{}Z", CivilTime::from_unix(ms.div_euclid(1000)))
}

impl fmt::Display for Loss {
    /// Formats the loss as a message for users.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let tenant =
            self.tenant.as_ref().map(|tenant| format!("of tenant {tenant} ")).unwrap_or_default();
        let period = match (self.from_ms, self.to_ms) {
            (i64::MIN, i64::MAX) => "from any time".to_owned(),
            (i64::MIN, to_ms) => format!("from an unknown time to {}", utc(to_ms)),
            (from_ms, i64::MAX) => format!("since {}", utc(from_ms)),
            (from_ms, to_ms) => format!("from {} to {}", utc(from_ms), utc(to_ms)),
        };
        write!(f, "samples {tenant}{period} may be missing: ")?;
        match self.node {
            0 if (self.from_ms, self.to_ms) == (i64::MIN, i64::MAX) => {
                write!(f, "the bucket was rolled back, or a restore from a backup is unfinished")
            }
            0 => write!(f, "the bucket was rolled back, for example by a restore from a backup"),
            node => write!(f, "the disk of {} was lost", node_label(node, &self.name)),
        }
    }
}

impl Table {
    /// Dates each loss of unknown start that has no date, such as a loss that release 0.3.0 has
    /// recorded. Node IDs ascend, so the node has joined after all nodes with lower IDs.
    pub(crate) fn date_losses(&mut self) {
        let founded = self.cluster.parse::<Ulid>().ok();
        let founded_ms = founded.and_then(|id| i64::try_from(id.timestamp_ms()).ok());
        let acknowledged = self.acknowledged_losses.iter_mut().filter_map(|one| one.loss.as_mut());
        for loss in self.losses.iter_mut().chain(acknowledged) {
            if loss.has_unknown_start() && loss.accepted_after_ms.is_none() {
                let earlier = self.nodes.iter().rfind(|node| node.number <= loss.node);
                loss.accepted_after_ms = earlier.map(|node| node.since_ms).or(founded_ms);
            }
        }
    }

    /// Shortens the loss of unknown start that was recorded for `node` at `now_ms`. The node has
    /// shipped the samples that it accepted before `shipped_ms`, which is `i64::MIN` if unknown.
    pub(crate) fn shorten_loss(&mut self, node: u64, shipped_ms: i64, now_ms: i64) {
        for loss in &mut self.losses {
            if loss.has_unknown_start() && (loss.node, loss.to_ms) == (node, now_ms) {
                loss.accepted_after_ms = loss.accepted_after_ms.max(Some(shipped_ms));
            }
        }
    }

    /// Moves the losses of `nodes` to the acknowledged losses, and adds the losses that `others`
    /// describe. Returns whether the table has changed.
    ///
    /// # Errors
    /// Returns `NotFound` if one of the nodes has no unacknowledged loss.
    pub(crate) fn acknowledge_losses(
        &mut self,
        nodes: &[u64],
        others: &[String],
        now_ms: i64,
    ) -> Result<bool, Error> {
        if let Some(node) = nodes.iter().find(|node| self.losses.iter().all(|l| l.node != **node)) {
            let text = format!("no unacknowledged data loss is recorded for node {node}");
            return Err(Error::new(ErrorKind::NotFound, text));
        }
        let count = self.acknowledged_losses.len();
        let of_nodes = self.losses.extract_if(.., |loss| nodes.contains(&loss.node));
        let others = others.iter().map(|summary| (summary.clone(), None));
        for (summary, loss) in of_nodes.map(|loss| (loss.to_string(), Some(loss))).chain(others) {
            if self.acknowledged_losses.iter().all(|loss| loss.summary != summary) {
                self.acknowledged_losses.push(AcknowledgedLoss {
                    summary,
                    acknowledged_ms: now_ms,
                    loss,
                });
            }
        }
        Ok(!nodes.is_empty() || self.acknowledged_losses.len() > count)
    }

    /// Returns a problem for each loss, and a notice for each acknowledged loss.
    pub(crate) fn loss_problems(&self) -> impl Iterator<Item = ClusterProblem> {
        let open = self.losses.iter().map(|loss| {
            let remedy = format!(
                "send the samples again if possible, then run: varve cluster acknowledge-loss {}",
                loss.node
            );
            let impact = "queries of this time range fail, unless they allow a partial result";
            ClusterProblem {
                runbook: "VarveDataLoss".to_owned(),
                ..problem(loss.to_string(), impact, &remedy)
            }
        });
        let acknowledged = self.acknowledged_losses.iter().map(|loss| {
            let summary =
                format!("acknowledged at {}: {}", utc(loss.acknowledged_ms), loss.summary);
            ClusterProblem { is_notice: true, ..problem(summary, "", "") }
        });
        open.chain(acknowledged)
    }
}
