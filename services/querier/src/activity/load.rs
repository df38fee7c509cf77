//! Sums the cost of requests by tenant, by dashboard and by query.
//!
//! Many short queries can overload a querier without appearing among the slowest queries. The three
//! levels have separate tables, so a dashboard whose queries all differ still has a correct total.

use std::cmp::Ordering;
use std::collections::HashMap;
use std::mem::take;

use varve_wire::v1::{QueryActivity, QueryCost, QueryLoad, QueryRecord};

/// Maximum number of rows in the tables of one minute: tenants, dashboards and queries. A full
/// table drops the half of its rows that has the least CPU time.
const MAX_ROWS: [usize; 3] = [8192, 1024, 512];

/// The tenant, dashboard, panel and query of a row.
type Key = [String; 4];

/// Rows by their key. The key fields of the stored rows are empty.
#[derive(Clone, Default)]
struct Table(HashMap<Key, QueryLoad>);

impl Table {
    fn add(&mut self, key: Key, row: &QueryLoad) {
        let sum = self.0.entry(key).or_default();
        if !row.user.is_empty() {
            sum.user.clone_from(&row.user);
        }
        sum.count += row.count;
        sum.failed += row.failed;
        sum.blocked += row.blocked;
        sum.from_rules += row.from_rules;
        sum.from_builtins += row.from_builtins;
        let (total, cost) = (sum.cost.get_or_insert_default(), row.cost.unwrap_or_default());
        total.seconds += cost.seconds;
        total.queue_seconds += cost.queue_seconds;
        total.cpu_seconds += cost.cpu_seconds;
        total.bytes_read += cost.bytes_read;
        total.series_read += cost.series_read;
    }

    /// Removes all rows, and returns the `limit` heaviest in descending order. Thousands of rules
    /// must not hide the queries of clients, so half of the rows are reserved for these queries.
    fn take_heaviest(&mut self, limit: usize) -> Vec<(Key, QueryLoad)> {
        let mut rows: Vec<_> = self.0.drain().collect();
        rows.sort_unstable_by(|a, b| compare_weight(&b.1, &a.1).then_with(|| a.0.cmp(&b.0)));
        let of_clients = rows.iter().filter(|(key, row)| !is_internal_query(key, row)).count();
        let mut internal_slots = of_clients.min(limit / 2)..limit;
        rows.retain(|(key, row)| !is_internal_query(key, row) || internal_slots.next().is_some());
        rows.truncate(limit);
        rows
    }
}

/// Returns whether the row is a query that only rules and built-in features have run.
fn is_internal_query([.., query]: &Key, row: &QueryLoad) -> bool {
    !query.is_empty() && row.from_rules + row.from_builtins == row.count + row.blocked
}

fn compare_weight(a: &QueryLoad, b: &QueryLoad) -> Ordering {
    let cpu = |row: &QueryLoad| row.cost.map_or(0.0, |QueryCost { cpu_seconds, .. }| cpu_seconds);
    cpu(a).total_cmp(&cpu(b)).then(a.blocked.cmp(&b.blocked))
}

/// The load by tenant, by dashboard and by query.
#[derive(Clone, Default)]
pub(super) struct Load([Table; 3]);

impl Load {
    /// Adds a request. A record without a cost represents a blocked request.
    pub(super) fn add_request(&mut self, record: &QueryRecord, normalized: &str) {
        let QueryRecord { tenant, dashboard, panel, user, outcome, cost, .. } = record;
        let row = QueryLoad {
            user: user.clone(),
            count: u64::from(cost.is_some()),
            failed: u64::from(!matches!(outcome.as_str(), "" | "ok")),
            blocked: u64::from(cost.is_none()),
            from_rules: u64::from(record.is_rule),
            from_builtins: u64::from(record.is_builtin),
            cost: *cost,
            ..QueryLoad::default()
        };
        let (tenant, dashboard, panel) = (tenant.as_str(), dashboard.as_str(), panel.as_str());
        let keys = [
            [tenant, "", "", ""],
            [tenant, dashboard, "", ""],
            [tenant, dashboard, panel, normalized],
        ];
        for ((table, key), max_rows) in self.0.iter_mut().zip(keys).zip(MAX_ROWS) {
            if table.0.len() >= max_rows {
                let kept = table.take_heaviest(max_rows / 2);
                table.0.extend(kept);
            }
            table.add(key.map(str::to_owned), &row);
        }
    }

    /// Adds the rows of `other` whose tenant passes `is_visible`.
    pub(super) fn add_load(&mut self, other: &Self, is_visible: impl Fn(&str) -> bool) {
        for (table, other) in self.0.iter_mut().zip(&other.0) {
            for (key, row) in other.0.iter().filter(|(key, _)| is_visible(&key[0])) {
                table.add(key.clone(), row);
            }
        }
    }

    /// Moves the rows out of a node's response, and adds them.
    pub(super) fn add_response(&mut self, activity: &mut QueryActivity) {
        let QueryActivity { tenants, dashboards, queries, .. } = activity;
        for (table, rows) in self.0.iter_mut().zip([tenants, dashboards, queries]) {
            for mut row in rows.drain(..) {
                let QueryLoad { tenant, dashboard, panel, query, .. } = &mut row;
                let key = [tenant, dashboard, panel, query].map(take);
                table.add(key, &row);
            }
        }
    }

    /// Returns a response with the `limit` heaviest rows of each table.
    pub(super) fn into_response(self, limit: usize) -> QueryActivity {
        let with_key = |([tenant, dashboard, panel, query], row): (Key, QueryLoad)| QueryLoad {
            tenant,
            dashboard,
            panel,
            query,
            ..row
        };
        let [tenants, dashboards, queries]: [Vec<QueryLoad>; 3] =
            self.0.map(|mut table| table.take_heaviest(limit).into_iter().map(with_key).collect());
        QueryActivity { tenants, dashboards, queries, ..QueryActivity::default() }
    }
}
