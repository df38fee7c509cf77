//! Estimates of the memory of rule groups, for the limits on the groups that clients send.

use varve_model::{Error, RequestMemory};
use varve_promql::parse::{Options, parse_expr_within};

use super::GroupConfig;
use super::format::RuleConfig;

/// Memory of a rule without its text, in bytes.
const RULE_BYTES: usize = 1 << 10;
/// Memory of a label or annotation without its text, in bytes.
const FIELD_BYTES: usize = 256;
/// Number of copies of a rule's text that a ruler holds.
const TEXT_COPIES: usize = 4;
/// Memory per byte of a template action.
const ACTION_BYTES: usize = 32;

/// Returns an upper bound for the length of a template's actions.
pub(crate) fn action_bytes(text: &str) -> usize {
    // A comment or a string can contain `}}`, so the last one counts as the end.
    text.find("{{").map_or(0, |at| text.rfind("}}").unwrap_or(text.len()).saturating_sub(at))
}

impl GroupConfig {
    /// Charges the memory for compiling the group. Invalid rules are left for [`super::Group::new`] to
    /// report.
    ///
    /// # Errors
    /// Fails if a charge fails.
    pub(crate) fn charge(&self, options: &Options, memory: &RequestMemory) -> Result<(), Error> {
        self.rules.iter().try_for_each(|rule| {
            let before = memory.used();
            drop(parse_expr_within(&rule.expr, options, memory));
            // A compiled rule keeps no syntax tree.
            memory.refund(memory.used() - before);
            memory.charge(self.text_memory(rule))
        })
    }

    /// Returns the memory of a compiled rule. Each rule has a copy of the labels
    /// of its group, and its errors repeat the name of the group.
    fn text_memory(&self, rule: &RuleConfig) -> usize {
        let fields = self.labels.iter().chain(&rule.labels).chain(&rule.annotations);
        let fields = fields.map(|(name, value)| {
            FIELD_BYTES
                + TEXT_COPIES * (name.len() + value.len())
                + ACTION_BYTES * action_bytes(value)
        });
        let help = rule.metadata.as_ref().map_or(0, |m| m.help.len() + m.unit.len());
        let text = self.name.len() + rule.record.len() + rule.alert.len() + rule.expr.len() + help;
        RULE_BYTES + TEXT_COPIES * text + fields.sum::<usize>()
    }
}
