//! The tenants to which a remote cluster belongs. For all other tenants, the cluster does not exist.

use varve_model::TenantId;

use crate::origin::TENANT_HEADER;
use crate::{ClusterConfig, ConfigError, Kind};

const ALL: &str = "*";

impl ClusterConfig {
    /// Returns whether the series that the cluster returns are independent of the request's tenant.
    fn ignores_tenant(&self) -> bool {
        let names_tenant = |name: &String| {
            [TENANT_HEADER, "THANOS-TENANT"].iter().any(|header| name.eq_ignore_ascii_case(header))
        };
        self.kind != Kind::Varve
            || self.tenant.is_some()
            || self.headers.keys().any(names_tenant)
            || self.url.split_once("://").is_some_and(|(_, rest)| rest.contains("/tenant/"))
    }

    /// Returns whether `tenant` reads the cluster. `has_users` is true if authentication is enabled.
    pub(crate) fn belongs_to(&self, tenant: &str, has_users: bool) -> bool {
        match &self.tenants {
            Some(listed) => listed.iter().any(|one| one == ALL || one == tenant),
            None => !has_users || !self.ignores_tenant() || tenant == TenantId::ANONYMOUS,
        }
    }

    /// Returns whether several tenants read the same series from the cluster.
    pub(crate) fn is_shared(&self, has_users: bool) -> bool {
        let has_several = match self.tenants.as_deref() {
            Some([only]) => only == ALL,
            Some(_) => true,
            None => !has_users,
        };
        has_several && self.ignores_tenant()
    }

    pub(crate) fn validate_tenants(&self) -> Result<(), ConfigError> {
        let Some(listed) = &self.tenants else { return Ok(()) };
        if listed.is_empty() {
            return Err(self.error("tenants", &"list at least one tenant, or * for all"));
        }
        for tenant in listed.iter().filter(|tenant| *tenant != ALL) {
            if tenant.contains(ALL) {
                let cause =
                    format!("{tenant:?} is a pattern; list each tenant, or * alone for all");
                return Err(self.error("tenants", &cause));
            }
            TenantId::new(tenant).map_err(|e| self.error("tenants", &e))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use varve_model::TimeRanges;
    use varve_runtime::config::parse;

    use super::*;
    use crate::Config;

    fn config(entry: &str) -> Config {
        let bound = "max_time: '2026-01-01T00:00:00Z'";
        parse(&format!("clusters: [{{url: 'http://old', {bound}, {entry}}}]")).unwrap()
    }

    #[test]
    fn cluster_and_its_bound_apply_only_to_its_tenants() {
        let all = &["anonymous", "a", "b"][..];
        for (entry, without_users, with_users) in [
            ("kind: varve", all, all),
            ("kind: prometheus", all, &all[..1]),
            ("kind: thanos, tenant: a", all, &all[..1]),
            ("tenant: a", all, &all[..1]),
            ("headers: {x-scope-orgid: a}", all, &all[..1]),
            ("kind: thanos, tenants: ['*']", all, all),
            ("kind: thanos, tenants: [a, b]", &all[1..], &all[1..]),
            ("tenants: [b]", &all[2..], &all[2..]),
        ] {
            let config = config(entry);
            config.validate().unwrap();
            for (has_users, expected) in [(false, without_users), (true, with_users)] {
                for tenant in all {
                    let hidden = config.hidden_times(&TenantId::new(tenant).unwrap(), has_users);
                    let found = [
                        config.clusters[0].belongs_to(tenant, has_users),
                        hidden != TimeRanges::EMPTY,
                    ];
                    assert_eq!(
                        found,
                        [expected.contains(tenant); 2],
                        "{entry} {tenant} {has_users}"
                    );
                }
            }
        }
    }

    #[test]
    fn tenant_in_the_url_or_in_a_header_makes_a_varve_source_fixed() {
        for (entry, is_fixed) in [
            ("url: 'http://old/tenant/a'", true),
            ("url: 'http://old/varve/tenant/a/'", true),
            ("url: 'http://old', headers: {THANOS-TENANT: a}", true),
            ("url: 'http://old', headers: {thanos-tenant: a}", true),
            ("url: 'http://old/tenants/a'", false),
            ("url: 'http://tenant/varve'", false),
            ("url: 'http://old', headers: {x-team: a}", false),
        ] {
            let config: Config = parse(&format!("clusters: [{{{entry}}}]")).unwrap();
            let cluster = &config.clusters[0];
            assert!(cluster.belongs_to(TenantId::ANONYMOUS, true), "{entry}");
            assert_eq!(cluster.belongs_to("b", true), !is_fixed, "{entry}");
            assert_eq!(cluster.is_shared(false), is_fixed, "{entry}");
        }
    }

    #[test]
    fn invalid_tenant_lists_are_refused() {
        for list in ["[]", "[team-*]", "['a,b']", "['']"] {
            let error = config(&format!("tenants: {list}")).validate().unwrap_err().to_string();
            assert!(error.contains("invalid tenants"), "{list}: {error}");
        }
    }
}
