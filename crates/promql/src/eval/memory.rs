//! Memory accounting per plan node, so that a memory limit error can name the node that uses the
//! most memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::ast::Span;
use crate::plan::{NodeId, Plan};
use crate::source::{LargestNode, MemoryBudget, OverBudget};

/// Maximum number of characters of an expression that an error message quotes.
const MAX_QUOTED_CHARS: usize = 200;

/// The memory usage of one query, tracked in one account per plan node. All accounts reserve from
/// the query's memory budget.
pub(crate) struct MemoryAccounts {
    budget: Arc<dyn MemoryBudget>,
    text: Arc<str>,
    /// One account per plan node, followed by one for unassigned memory.
    accounts: Vec<Account>,
}

#[derive(Debug, Default)]
struct Account {
    span: Span,
    used: AtomicUsize,
    /// The highest value that `used` has reached.
    peak: AtomicUsize,
}

impl std::fmt::Debug for MemoryAccounts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "MemoryAccounts({} accounts)", self.accounts.len())
    }
}

impl MemoryAccounts {
    /// Creates empty accounts for all nodes of `plan`.
    pub(crate) fn new(budget: Arc<dyn MemoryBudget>, text: &Arc<str>, plan: &Plan) -> Arc<Self> {
        let all = plan.nodes.iter().map(|node| node.span).chain([plan.root.span]);
        let accounts = all.map(|span| Account { span, ..Account::default() }).collect();
        Arc::new(Self { budget, text: Arc::clone(text), accounts })
    }

    /// Returns the account for memory that is not attributed to a plan node.
    pub(crate) fn unassigned(&self) -> NodeId {
        self.accounts.len() - 1
    }

    /// Returns a budget that attributes its reservations to the given plan node.
    pub(crate) fn budget_for(self: &Arc<Self>, node_id: NodeId) -> Arc<dyn MemoryBudget> {
        Arc::new(NodeBudget { memory: Arc::clone(self), node_id })
    }

    pub(crate) fn reserve(&self, node_id: NodeId, bytes: usize) -> Result<(), OverBudget> {
        let over = |e: OverBudget| OverBudget { largest: self.largest(node_id, bytes), ..e };
        self.budget.reserve(bytes).map_err(over)?;
        self.add(node_id, bytes);
        Ok(())
    }

    pub(crate) fn release(&self, node_id: NodeId, bytes: usize) {
        self.accounts[node_id].used.fetch_sub(bytes, Ordering::Relaxed);
        self.budget.release(bytes);
    }

    /// Transfers `bytes` from one plan node's account to another.
    pub(crate) fn assign(&self, from: NodeId, to: NodeId, bytes: usize) {
        self.accounts[from].used.fetch_sub(bytes, Ordering::Relaxed);
        self.add(to, bytes);
    }

    fn add(&self, node_id: NodeId, bytes: usize) {
        let Account { used, peak, .. } = &self.accounts[node_id];
        let now = used.fetch_add(bytes, Ordering::Relaxed).saturating_add(bytes);
        peak.fetch_max(now, Ordering::Relaxed);
    }

    /// Returns the peak memory usage of a plan node, in bytes.
    pub(crate) fn peak(&self, node_id: NodeId) -> usize {
        self.accounts[node_id].peak.load(Ordering::Relaxed)
    }

    /// Returns the plan node that would use the most memory if `node_id` reserved `requested` more
    /// bytes.
    fn largest(&self, node_id: NodeId, requested: usize) -> Option<LargestNode> {
        let usage = |(i, account): (usize, &Account)| {
            let more = if i == node_id { requested } else { 0 };
            (account.used.load(Ordering::Relaxed).saturating_add(more), account.span)
        };
        let (bytes, span) = self.accounts.iter().enumerate().map(usage).max_by_key(|(n, _)| *n)?;
        let text = self.text.get(span.start as usize..span.end as usize).unwrap_or_default();
        let text = if text.is_empty() { &*self.text } else { text };
        let mut quoted: String = text.chars().take(MAX_QUOTED_CHARS).collect();
        if quoted.len() < text.len() {
            quoted.push('…');
        }
        Some(LargestNode { text: quoted, bytes })
    }
}

/// A view of the query's budget that attributes reservations to one plan node.
struct NodeBudget {
    memory: Arc<MemoryAccounts>,
    node_id: NodeId,
}

impl MemoryBudget for NodeBudget {
    fn reserve(&self, bytes: usize) -> Result<(), OverBudget> {
        self.memory.reserve(self.node_id, bytes)
    }

    fn release(&self, bytes: usize) {
        self.memory.release(self.node_id, bytes);
    }
}
