//! Selects the source blocks, and groups them into *streams*: the blocks of one tenant that have the
//! same external labels.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use varve_model::shell::{option, quote};
use varve_model::{TenantId, TimeRanges};

use super::find::{BlockDir, MAX_SEARCHED_DIRS};
use super::merges::names_tenants;
use super::relabel::{is_public, public_labels};
use super::{Consequence, ImportOptions, Plan, SourceBlock, origins};

/// The tenant of the requests that Thanos Receive gets without a tenant header.
const RECEIVE_DEFAULT_TENANT: &str = "default-tenant";
/// The external label in which Cortex and Mimir can record the tenant.
const ORG_ID_LABEL: &str = "__org_id__";

/// The blocks of one server, such as one Prometheus server of an HA pair.
pub(super) struct Stream {
    /// The destination tenant.
    pub(super) tenant: TenantId,
    /// The tenant in the source, if the source has tenants or an external label seems to name them.
    pub(super) source_tenant: Option<String>,
    /// The external labels without the tenant label, and without internal labels other than replica
    /// labels.
    pub(super) labels: BTreeMap<String, String>,
    pub(super) blocks: Vec<SourceBlock>,
    /// The origins of all blocks of this server and its replicas, including unselected blocks.
    pub(super) origins: Arc<HashSet<u64>>,
}

impl Stream {
    /// Returns the value of an external label, or an empty string.
    pub(super) fn label(&self, name: &str) -> &str {
        self.labels.get(name).map_or("", String::as_str)
    }

    /// Returns the times of the blocks that the source keeps.
    pub(super) fn times(&self) -> TimeRanges {
        self.blocks.iter().filter(|block| !block.is_marked).map(SourceBlock::range).collect()
    }
}

/// Returns the selected streams. Adds unusable blocks and tenants to `plan`.
pub(super) fn select(dirs: Vec<BlockDir>, options: &ImportOptions, plan: &mut Plan) -> Vec<Stream> {
    let blocks = complete_blocks(dirs, options, plan);
    let has_tenants = blocks.iter().any(|block| source_tenant(block, options).is_some());
    check_tenant_label(&blocks, options, plan);
    let servers = origins_by_server(&blocks);
    let mut streams: BTreeMap<_, (_, Vec<SourceBlock>)> = BTreeMap::new();
    let mut origins: BTreeMap<TenantId, BTreeSet<String>> = BTreeMap::new();
    for mut block in blocks {
        let labels = public_labels(&block.meta).filter(|(name, _)| *name != options.tenant_label);
        let labels = labels.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        plan.source_streams.entry(labels).or_default().push(block.range());
        let original = source_tenant(&block, options).unwrap_or_default().to_owned();
        let is_default = block.directory().is_none()
            && ["", RECEIVE_DEFAULT_TENANT].contains(&original.as_str());
        let name = if is_default { TenantId::anonymous().to_string() } else { original.clone() };
        let is_other = |tenant: &TenantId| tenant.as_str() != name && tenant.as_str() != original;
        if (has_tenants && options.tenant.as_ref().is_some_and(is_other))
            || !options.stream_matchers.iter().all(|m| m.matches(block.label(m.name())))
        {
            continue;
        }
        let chosen = options.destination_tenant.clone();
        let chosen = chosen.or_else(|| options.tenant.clone().filter(|_| !has_tenants));
        let tenant = match chosen.map_or_else(|| TenantId::new(&name), Ok) {
            Ok(tenant) => tenant,
            Err(error) => {
                plan.refuse(format!(
                    "the source has the tenant {name:?}: {error}; import that tenant separately \
                     with --destination-tenant, or exclude it with --tenant or --select"
                ));
                continue;
            }
        };
        let origin = match (block.label(ORG_ID_LABEL), block.label(&options.tenant_label)) {
            (id, _) if !has_tenants && !id.is_empty() => Some(id.to_owned()),
            // The directory may be the prefix of a Thanos Receive bucket.
            (_, id) if block.directory().is_some() && !["", &name].contains(&id) => {
                Some(format!("{name}/{id}"))
            }
            _ if is_default => has_tenants.then(|| RECEIVE_DEFAULT_TENANT.to_owned()),
            _ => has_tenants.then_some(name),
        };
        origins.entry(tenant.clone()).or_default().extend(origin);
        let of_server = &servers[&server(&block)];
        if block.directory().is_none() {
            let labels = block.meta.thanos.as_mut().and_then(|thanos| thanos.labels.as_mut());
            labels.into_iter().for_each(|labels| drop(labels.remove(&options.tenant_label)));
        }
        let labels = block.meta.external_labels();
        let labels = labels.filter(|(name, _)| is_public(name) || name.contains("replica"));
        let labels: BTreeMap<_, _> = labels.map(|(n, v)| (n.to_owned(), v.to_owned())).collect();
        let new = || (Arc::clone(of_server), Vec::new());
        streams.entry((tenant, labels)).or_insert_with(new).1.push(block);
    }
    for (tenant, origins) in origins.iter().filter(|(_, origins)| origins.len() > 1) {
        plan.refuse(format!(
            "the tenants {} would be merged into tenant {tenant}; select one with --tenant or \
             --select, name their external label with --tenant-label, or add their directory to \
             the source",
            Vec::from_iter(origins.iter().cloned()).join(", ")
        ));
    }
    let streams = streams.into_iter().map(|((tenant, labels), (of_server, blocks))| {
        // The directory in an origin depends on the URL of the source.
        let origin = origins.get(&tenant).and_then(BTreeSet::first);
        let source_tenant = origin.and_then(|name| name.rsplit('/').next()).map(str::to_owned);
        let named = || labels.iter().find(|(name, _)| names_tenants(name)).map(|(_, v)| v.clone());
        let source_tenant = source_tenant.or_else(named);
        Stream { tenant, source_tenant, labels, blocks, origins: of_server }
    });
    streams.collect()
}

/// Returns a text that the blocks of a server share only with the blocks of its replicas.
fn server(block: &SourceBlock) -> String {
    let labels = public_labels(&block.meta).filter(|(name, _)| !name.contains("replica"));
    format!("{:?} {} {:?}", block.directory(), block.label(ORG_ID_LABEL), Vec::from_iter(labels))
}

fn origins_by_server(blocks: &[SourceBlock]) -> HashMap<String, Arc<HashSet<u64>>> {
    let mut all = HashMap::<_, HashSet<u64>>::new();
    for block in blocks {
        all.entry(server(block)).or_default().extend(origins::of_block(block));
    }
    all.into_iter().map(|(server, origins)| (server, Arc::new(origins))).collect()
}

/// Refuses the options that refer to the tenant label, but would not separate the tenants.
fn check_tenant_label(blocks: &[SourceBlock], options: &ImportOptions, plan: &mut Plan) {
    let name = &options.tenant_label;
    let is_present = blocks.iter().any(|block| !block.label(name).is_empty());
    if !is_present && !name.is_empty() && *name != ImportOptions::default().tenant_label {
        plan.refuse(format!("--tenant-label {name} matches no external label of the source"));
    }
    if is_present && options.selectors.iter().flatten().any(|matcher| matcher.name() == name) {
        plan.refuse(format!("--match cannot use the tenant label {name}; use --select"));
    }
    if options.replica_labels.contains(name) {
        plan.refuse(format!("{name} is the tenant label, not a replica label"));
    }
}

/// Returns the tenant that a block has in the source, if the source has tenants.
fn source_tenant<'a>(block: &'a SourceBlock, options: &ImportOptions) -> Option<&'a str> {
    block.directory().or(Some(block.label(&options.tenant_label)).filter(|name| !name.is_empty()))
}

fn complete_blocks(
    dirs: Vec<BlockDir>,
    options: &ImportOptions,
    plan: &mut Plan,
) -> Vec<SourceBlock> {
    let (mut blocks, mut unmatched) = (Vec::new(), BTreeSet::from_iter(&options.skipped_blocks));
    for dir in dirs {
        let path = match &dir {
            BlockDir::Complete(block) => &block.path,
            BlockDir::Incomplete(path)
            | BlockDir::Invalid(path, _)
            | BlockDir::Nested(path)
            | BlockDir::Unsearched(path) => path,
        };
        let id = path.rsplit('/').next().unwrap_or_default().to_owned();
        if let BlockDir::Complete(block) = &dir {
            let names = block.meta.external_labels().map(|(name, _)| name.to_owned());
            plan.source_label_names.extend(names);
        }
        if options.skipped_blocks.contains(&id) {
            unmatched.remove(&id);
            plan.skip(path, "excluded by --skip-block");
            continue;
        }
        match dir {
            BlockDir::Complete(block) => blocks.push(*block),
            BlockDir::Incomplete(path) => plan
                .skip(&path, "meta.json is missing: the block's upload or deletion did not finish"),
            BlockDir::Nested(path) => plan.object(Consequence::OmittedDirectories, format!(
                "the blocks in the directory {path} would be omitted, because the source also has \
                 blocks at a higher level; {}",
                match path.contains('/') {
                    true => "pass that directory as the source of another import".to_owned(),
                    false => format!("import them separately with {}", option("--tenant", &path)),
                }
            )),
            BlockDir::Unsearched(path) => plan.object(Consequence::OmittedDirectories, format!(
                "the search for omitted blocks stopped at {path}, after {MAX_SEARCHED_DIRS} \
                 directories; import any blocks in the remaining directories separately"
            )),
            BlockDir::Invalid(path, error) => plan.refuse(format!(
                "the period of block {path} would be omitted: {error}; repair the block, or pass \
                 --skip-block {id}"
            )),
        }
    }
    for id in unmatched {
        plan.refuse(format!(
            "--skip-block {} matches no block; correct or remove the flag",
            quote(id)
        ));
    }
    blocks
}
