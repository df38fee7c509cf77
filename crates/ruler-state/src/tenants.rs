//! Remembers whether more than one tenant has had alerts.

use std::collections::BTreeMap;

use varve_model::format;

use crate::{StateStore, Upload};

/// The object whose existence records that several tenants have had alerts.
const OBJECT: &str = "several-tenants.json";

impl StateStore {
    /// Records tenants that have alerts or alerting rules, and returns whether any ruler has ever
    /// recorded more than one. The result never changes back, so the labels of alerts stay stable.
    ///
    /// The result is `false` while the cluster format allows release 0.1.0, whose rulers would send
    /// the same alerts without their tenant.
    pub fn has_several_tenants<'a>(&self, mut alerting: impl Iterator<Item = &'a str>) -> bool {
        let is_other = |tenant: &str| self.first_tenant.get_or_init(|| tenant.to_owned()) != tenant;
        if self.version(OBJECT) == 0 && alerting.any(is_other) && format::active() > format::FIRST {
            self.put(OBJECT, &BTreeMap::<String, ()>::new(), Upload::Now);
        }
        self.version(OBJECT) > 0
    }
}
