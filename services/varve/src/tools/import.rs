//! Flags of `varve tools import`.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use futures::FutureExt;
use varve_bucket::Bucket;
use varve_compactor::{latest_label_rules, latest_max_bucket_size};
use varve_migrate::Endpoint;
use varve_migrate::commands::{ImportSource, import};
use varve_migrate::import::{
    Consequence, ImportOptions, JOB_MEMORY, RemoteWriteChoice, Retention, TenantLimits,
};
use varve_model::{Error, METRIC_NAME, TenantId, format};
use varve_runtime::config::ByteSize;
use varve_runtime::{Clock, Files, SystemClock, memory};

use super::backup::published_retention;
use super::{
    check_may_write, cluster_format, context, ingesters, other_bucket, parse_external_labels,
    parse_range, parse_selector, tenant_check,
};
use crate::cli::{Failure, RunFlags, print_warning};
use crate::run::retention;

/// Default number of concurrent requests to a running server.
const SERVER_JOBS: usize = 2;

/// Flags of `varve tools import`.
#[derive(Debug, Args)]
pub(crate) struct ImportFlags {
    /// A Prometheus data directory, any directory of blocks, the URL of a Thanos,
    /// Mimir or Cortex bucket, or the URL of a running Prometheus or VictoriaMetrics server.
    #[arg(required_unless_present = "source_objstore_config_file")]
    source: Option<String>,
    /// Path of a Thanos objstore.yml that describes the source and its credentials.
    #[arg(long, conflicts_with = "source")]
    source_objstore_config_file: Option<PathBuf>,
    /// Header to send to a source server, such as 'Authorization: Bearer …'. Can be repeated.
    #[arg(long, value_name = "HEADER")]
    source_header: Vec<String>,
    /// PEM file with additional CA certificates for a source server.
    #[arg(long, value_name = "FILE")]
    source_ca_file: Option<PathBuf>,
    /// PEM file with the client certificate and key for a source server.
    #[arg(long, value_name = "FILE")]
    source_identity_file: Option<PathBuf>,
    /// Start of the time range (inclusive), as a UTC date, in RFC 3339 or in seconds since the
    /// epoch. Required for a server.
    #[arg(long)]
    start: Option<String>,
    /// End of the time range (exclusive) [default for a server: now].
    #[arg(long)]
    end: Option<String>,
    /// Selector of the blocks to import, by their external labels, such as '{cluster="eks-01"}'
    /// [default: all blocks].
    #[arg(long, value_name = "SELECTOR")]
    select: Option<String>,
    /// Selector of the series to import, such as '{namespace="shop"}'. Repeat the flag to import
    /// the series that match any selector [default: all series].
    #[arg(long = "match", value_name = "SELECTOR")]
    selectors: Vec<String>,
    /// ID of a block to omit. Can be repeated.
    #[arg(long, value_name = "ULID")]
    skip_block: Vec<String>,
    /// Omit the periods that Thanos holds only downsampled.
    #[arg(long)]
    raw_only: bool,
    /// Tenant to import into [default: anonymous]. If the source has tenants, only this tenant is
    /// imported [default: each tenant under its own name].
    #[arg(long)]
    tenant: Option<String>,
    /// Tenant that receives the selected tenant of the source under another name.
    #[arg(long, value_name = "TENANT")]
    destination_tenant: Option<String>,
    /// External label whose value is the tenant of a block, as in a bucket of Thanos Receive. The
    /// label is dropped.
    #[arg(long, value_name = "LABEL", default_value = "tenant_id")]
    tenant_label: String,
    /// Label to add to each series that lacks it, such as cluster=eu1. It replaces a
    /// block's external label of that name, unless that would merge clusters. A Prometheus
    /// data directory does not contain the server's external_labels, so repeat this
    /// flag for each of them.
    #[arg(long, value_name = "NAME=VALUE")]
    external_label: Vec<String>,
    /// Label that distinguishes the replicas of an HA pair, such as replica. The
    /// label is dropped and the replicas' series are merged. Can be repeated. The
    /// tenant's ha_replica_labels always apply.
    #[arg(long, value_parser = |name: &str| varve_model::check_replica_label(name).map(|()| name.to_owned()))]
    replica_label: Vec<String>,
    #[arg(long, hide = true)]
    downsampled_label: Option<String>,
    /// Also import the samples that an earlier deletion covers, such as corrected
    /// samples. By default, these samples are omitted.
    #[arg(long)]
    restore_deleted: bool,
    /// Read blocks again that were already imported, to restore samples that retention has removed
    /// or that are quarantined. Stored samples are not duplicated.
    #[arg(long)]
    reimport: bool,
    /// Name or URL of the `remote_write` entry of a running Prometheus whose relabeling applies
    /// [default: the entry that sends to the destination tenant].
    #[arg(long, value_name = "NAME")]
    remote_write: Option<String>,
    /// Import the series of a running Prometheus without the relabeling of any `remote_write` entry.
    #[arg(long, conflicts_with = "remote_write")]
    ignore_remote_write: bool,
    /// Import the series without the `write_relabel_configs` of the destination tenant. Use this flag
    /// for an export of Varve, whose series have already passed these rules.
    #[arg(long)]
    ignore_tenant_relabeling: bool,
    #[command(flatten)]
    accepted: AcceptedFlags,
    /// Number of concurrent jobs [default: the number of cores, or 2 for a server].
    #[arg(long)]
    jobs: Option<NonZeroUsize>,
    /// Memory that limits the number of concurrent jobs, at 350 MiB each [default: half of the
    /// memory of the machine or container].
    #[arg(long, conflicts_with = "jobs")]
    max_memory: Option<ByteSize>,
    /// Read the source, check the plan and report the sample counts,
    /// without changing the bucket.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    flags: RunFlags,
}

/// The flags that each accept one consequence for which a plan is refused.
#[derive(Debug, Args)]
struct AcceptedFlags {
    /// Import series that differ from stored series only by external labels.
    #[arg(long)]
    allow_separate_series: bool,
    /// Keep a replica label, so that sums count each replica.
    #[arg(long)]
    allow_separate_replicas: bool,
    /// Give the series of different sources the same labels, and drop their overlapping samples.
    #[arg(long)]
    allow_merged_sources: bool,
    /// Make the data of several source tenants visible to one tenant.
    #[arg(long)]
    allow_merged_tenants: bool,
    /// Let the external labels of blocks replace the labels of their series, as in Thanos.
    #[arg(long)]
    allow_replaced_labels: bool,
    /// Import samples that the tenant's retention or `compactor.max_bucket_size` will delete.
    #[arg(long)]
    allow_expired_samples: bool,
    /// Import although partly filled rollup windows hide some of the samples.
    #[arg(long)]
    allow_partial_windows: bool,
    /// Omit the blocks in deeper directories of the source.
    #[arg(long)]
    allow_omitted_directories: bool,
    /// Import a period for which unreachable ingesters may have the same scrapes.
    #[arg(long)]
    allow_unshipped_duplicates: bool,
}

impl AcceptedFlags {
    fn consequences(&self) -> BTreeSet<Consequence> {
        let all = [
            (self.allow_separate_series, Consequence::SeparateSeries),
            (self.allow_separate_replicas, Consequence::SeparateReplicas),
            (self.allow_merged_sources, Consequence::MergedSources),
            (self.allow_merged_tenants, Consequence::MergedTenants),
            (self.allow_replaced_labels, Consequence::ReplacedLabels),
            (self.allow_expired_samples, Consequence::ExpiredSamples),
            (self.allow_partial_windows, Consequence::PartialWindows),
            (self.allow_omitted_directories, Consequence::OmittedDirectories),
            (self.allow_unshipped_duplicates, Consequence::UnshippedDuplicates),
        ];
        all.into_iter().filter_map(|(is_set, consequence)| is_set.then_some(consequence)).collect()
    }
}

pub(super) async fn run(flags: ImportFlags) -> Result<(), Failure> {
    let config = flags.flags.config()?;
    let overrides = config.overrides(&mut Files::default(), print_warning)?;
    if flags.downsampled_label.is_some() {
        print_warning(
            "--downsampled-label is deprecated and adds no label; downsampled blocks are imported \
             by default",
        );
    }
    let file = flags.source_objstore_config_file.as_deref();
    let (url, client) = file.map(|path| other_bucket(path, &config)).transpose()?.unzip();
    let source = flags.source(url.or(flags.source.clone()).unwrap_or_default())?;
    let mut options = flags.options(matches!(source, ImportSource::Server(_)))?;
    options.tenant_header = config.server.tenant_header.as_str().to_owned();
    if !flags.dry_run {
        check_may_write(&config)?;
    }
    let mut context = context(&config)?;
    options.supports_rollups = cluster_format(&context).await? >= format::IMPORTED_ROLLUPS;
    if let Some(client) = client {
        context.bucket_client = client;
    }
    let ingesters = ingesters(&config, context.catalog.bucket()).await?;
    let check_tenant = tenant_check(context.catalog.bucket());
    context.bucket_flag += &flags.flags.config_flags();
    // Stopped compactors will start with the settings of this command.
    let has_settings = flags.flags.config_file.is_some() || config.retention_flag.is_some();
    let uses_published = !has_settings || ingesters.is_any_reachable();
    let (bucket, overrides) = (&context.catalog.bucket().clone(), &overrides);
    let published_size = if uses_published { latest_max_bucket_size(bucket).await? } else { 0 };
    let sizes = [config.compactor.max_bucket_size.0, published_size];
    options.max_bucket_size = sizes.into_iter().filter(|size| *size > 0).min().unwrap_or(0);
    let limits = |tenant: TenantId| {
        async move {
            let configured = overrides.tenant(&tenant);
            let mut limits = TenantLimits {
                ha_replica_labels: configured.ha_replica_labels.clone(),
                write_relabel_configs: configured.write_relabel_configs.clone(),
                retentions: vec![periods(retention(configured))],
            };
            if uses_published {
                limits.add(published_limits(bucket, &tenant).await?);
            }
            if flags.ignore_tenant_relabeling {
                limits.write_relabel_configs.clear();
            }
            Ok(limits)
        }
        .boxed_local()
    };
    import(context, source, ingesters, check_tenant, options, &limits).await
}

/// Returns the limits of a tenant that a compactor has published last.
async fn published_limits(bucket: &Bucket, tenant: &TenantId) -> Result<TenantLimits, Error> {
    let rules = latest_label_rules(bucket, tenant).await?.map(serde_json::from_value);
    let rules = rules.transpose().map_err(|error| {
        Error::invalid(format!(
            "failed to decode the published relabeling rules of tenant {tenant}: {error}; use the \
             release that the cluster runs"
        ))
    })?;
    let retentions = published_retention(bucket, tenant).await?.into_iter().map(periods).collect();
    Ok(TenantLimits { retentions, ..rules.unwrap_or_default() })
}

fn periods(retention: varve_compactor::Retention) -> Retention {
    let varve_compactor::Retention { others, raw, five_minutes, hour, .. } = retention;
    let of_rules = retention.rules.iter().map(|(_, keep)| *keep);
    // Raw samples are lost only together with their one-hour rollups.
    let of_resolutions =
        [raw, five_minutes, hour].into_iter().filter(|keep| hour > 0 && *keep >= hour);
    Retention {
        periods: of_rules.chain([others]).chain(of_resolutions).collect(),
        raw,
        exceeded_limit: Arc::new(move |labels, age, is_raw| {
            retention.exceeded_limit(labels, age, is_raw)
        }),
    }
}

impl ImportFlags {
    fn source(&self, source: String) -> Result<ImportSource, Failure> {
        let (ca, identity) = (self.source_ca_file.clone(), self.source_identity_file.clone());
        let scheme = source.split_once("://").map(|(scheme, _)| scheme.to_ascii_lowercase());
        if !matches!(scheme.as_deref(), Some("http" | "https")) {
            if !self.source_header.is_empty() || ca.is_some() || identity.is_some() {
                return Err("--source-header, --source-ca-file and --source-identity-file apply \
                            only to a server; for a bucket, use --source-objstore-config-file"
                    .into());
            }
            if self.remote_write.is_some() {
                return Err(
                    "--remote-write applies only to a running Prometheus; use --match".into()
                );
            }
            return Ok(ImportSource::Blocks(source));
        }
        if self.start.is_none() {
            return Err("importing from a server requires --start".into());
        }
        if self.select.is_some() || !self.skip_block.is_empty() {
            return Err("--select and --skip-block apply only to blocks; use --match".into());
        }
        let endpoint = Endpoint::new(&source, &self.source_header, ca, identity)?;
        Ok(ImportSource::Server(Box::new(endpoint)))
    }

    fn options(&self, is_server: bool) -> Result<ImportOptions, Failure> {
        if self.replica_label.iter().any(|name| name == METRIC_NAME) {
            return Err("invalid --replica-label: the metric name cannot be a replica label".into());
        }
        let default_end = if is_server { SystemClock.now_ms() } else { i64::MAX };
        let range = parse_range(self.start.as_deref(), self.end.as_deref(), default_end)?;
        let select = self.select.as_ref().map(|text| parse_selector("--select", text));
        let selectors = self.selectors.iter().map(|text| parse_selector("--match", text));
        let selectors: Vec<_> = selectors.collect::<Result<_, _>>()?;
        let tenant = |name: &Option<String>| name.as_deref().map(TenantId::new).transpose();
        Ok(ImportOptions {
            tenant: tenant(&self.tenant)?,
            destination_tenant: tenant(&self.destination_tenant)?,
            tenant_label: self.tenant_label.clone(),
            stream_matchers: select.transpose()?.unwrap_or_default(),
            selectors: if selectors.is_empty() { vec![Vec::new()] } else { selectors },
            range,
            skipped_blocks: self.skip_block.clone(),
            raw_only: self.raw_only,
            external_labels: parse_external_labels(&self.external_label)?,
            replica_labels: self.replica_label.clone(),
            restore_deleted: self.restore_deleted,
            reimport: self.reimport,
            remote_write: match &self.remote_write {
                Some(name) => RemoteWriteChoice::Named(name.clone()),
                None if self.ignore_remote_write => RemoteWriteChoice::Ignored,
                None => RemoteWriteChoice::Matching,
            },
            accepted: self.accepted.consequences(),
            jobs: self.jobs(is_server)?,
            dry_run: self.dry_run,
            ..ImportOptions::default()
        })
    }

    fn jobs(&self, is_server: bool) -> Result<usize, Failure> {
        if self.max_memory.is_some_and(|size| size.0 < JOB_MEMORY) {
            return Err(format!("--max-memory must be at least {}", ByteSize(JOB_MEMORY)).into());
        }
        let memory = self.max_memory.map_or_else(|| memory::memory_limit() / 2, |size| size.0);
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let wanted = if is_server { SERVER_JOBS } else { cores };
        Ok(self.jobs.map_or(wanted.min((memory / JOB_MEMORY) as usize), usize::from))
    }
}
