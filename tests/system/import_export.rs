//! Tests `varve tools import` and `varve tools export`. After an import of Prometheus and Thanos
//! blocks, Varve must return the samples in the blocks' dumps. Prometheus must open the exported
//! blocks and return the same samples.
//!
//! The blocks are in `crates/testkit/testdata/blocks`.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use prometheus::Registry;
use serde_json::{Value, json};
use varve_block::BlockEntry;
use varve_bucket::{Bucket, BucketConfig, Catalog, CatalogConfig};
use varve_model::{Series, TenantId};
use varve_runtime::SystemClock;
use varve_testkit::FakeGcs;
use varve_testkit::blocks::{SampleBlock, sample_blocks};
use varve_testkit::dependency;
use varve_tests::oracle::{Oracle, OracleOptions};
use varve_tests::remote_read::{
    STREAMED, SamplesBySeries, decode, expected, matcher, post, request,
};
use varve_tests::varve::Varve;

use crate::BINARY;

/// A temporary directory with a bucket, and helpers that run the tools on it.
pub(crate) struct Fixture {
    pub(crate) dir: tempfile::TempDir,
}

/// The output of a command, and whether it succeeded.
pub(crate) struct ToolOutput {
    pub(crate) text: String,
    pub(crate) ok: bool,
}

impl Fixture {
    pub(crate) fn new() -> Self {
        Self { dir: tempfile::tempdir().expect("create a directory") }
    }

    fn bucket(&self) -> PathBuf {
        self.dir.path().join("bucket")
    }

    /// Runs `import` or `export` on the bucket. `location` is the source or the destination.
    pub(crate) fn run(
        &self,
        tool: &str,
        location: &Path,
        extra_args: &[&str],
        failpoints: &str,
    ) -> ToolOutput {
        let mut command = Command::new(BINARY);
        command.args(["tools", tool]).arg(location).args(extra_args);
        command.arg("--bucket-url").arg(self.bucket());
        command.arg("--data-dir").arg(self.dir.path().join("tools"));
        let output = command.env("VARVE_FAILPOINTS", failpoints).output().expect("run varve");
        let texts =
            [output.stdout, output.stderr].map(|t| String::from_utf8_lossy(&t).into_owned());
        ToolOutput { text: texts.concat(), ok: output.status.success() }
    }

    /// Runs an import, asserts that it succeeds, and returns its output.
    pub(crate) fn import(&self, source: &Path, extra_args: &[&str]) -> String {
        let result = self.run("import", source, extra_args, "");
        assert!(result.ok, "failed to import {}: {}", source.display(), result.text);
        result.text
    }

    /// Returns the reasons for which a dry run is refused, or an empty string if it succeeds.
    pub(crate) fn refusals(&self, source: &Path, extra_args: &[&str]) -> String {
        let result = self.run("import", source, &[extra_args, &["--dry-run"]].concat(), "");
        let reasons = result.text.split_once("refusing to import:").map(|(_, text)| text);
        assert_eq!(result.ok, reasons.is_none(), "{}", result.text);
        reasons.unwrap_or_default().to_owned()
    }

    /// Returns the blocks in a tenant's catalog.
    pub(crate) fn listed(&self, tenant: &str) -> Vec<BlockEntry> {
        let url = self.bucket().to_string_lossy().into_owned();
        let bucket = Bucket::open(&url, &BucketConfig::default(), &Registry::new());
        let clock = Arc::new(SystemClock);
        let catalog =
            Catalog::open(bucket.expect("open the bucket"), clock, CatalogConfig::default());
        let (catalog, tenant) = (
            catalog.expect("open the catalog"),
            TenantId::new(tenant).expect("parse the tenant ID"),
        );
        let runtime = tokio::runtime::Runtime::new().expect("build a runtime");
        let blocks = async { catalog.refresh(&tenant).await?.all_blocks().await };
        runtime.block_on(blocks).expect("read the catalog")
    }

    pub(crate) fn varve(&self) -> Varve {
        self.varve_with("")
    }

    /// Starts a server on the bucket, with additional settings.
    pub(crate) fn varve_with(&self, settings: &str) -> Varve {
        let bucket = self.bucket();
        let config = "server: {admin_api: true}\ncatalog: {max_staleness: 0}\n";
        Varve::new(BINARY, "varve", self.dir.path())
            .config(&format!("{config}{settings}"))
            .bucket(&bucket.to_string_lossy())
            .started()
    }
}

/// Returns all samples of a server by remote read. Requests the streamed chunk format, because the
/// sampled format does not distinguish `-0.0` from `0.0`.
pub(crate) fn read(url: &str) -> SamplesBySeries {
    let body = request(&[STREAMED], vec![matcher("__name__", ".+")], (0, i64::MAX / 2));
    decode(&post(url, body, None))
}

fn assert_same_samples(description: &str, got: &SamplesBySeries, want: &SamplesBySeries) {
    assert_eq!(got.keys().collect::<Vec<_>>(), want.keys().collect::<Vec<_>>(), "{description}");
    for (labels, samples) in got {
        assert_eq!(samples, &want[labels], "{description}: {labels}");
    }
}

/// Copies a block under a new ID and applies `change` to its `meta.json`.
pub(crate) fn copy(block: &Path, to: &Path, id: &str, change: impl Fn(&mut Value)) {
    let block_dir = to.join(id);
    std::fs::create_dir_all(block_dir.join("chunks")).expect("create a directory");
    for file in ["index", "chunks/000001", "meta.json"] {
        std::fs::copy(block.join(file), block_dir.join(file)).expect("copy a file");
    }
    let path = block_dir.join("meta.json");
    let mut meta = serde_json::from_slice(&std::fs::read(&path).expect("read meta.json"))
        .expect("parse meta.json");
    change(&mut meta);
    meta["ulid"] = id.into();
    std::fs::write(&path, meta.to_string()).expect("write meta.json");
}

/// Returns the directory that contains the sample blocks of one kind.
pub(crate) fn kind_dir(blocks: &[SampleBlock], kind: &str) -> PathBuf {
    let block = blocks.iter().find(|block| block.kind == kind);
    let block = block.unwrap_or_else(|| panic!("no sample block of kind {kind}"));
    block.path.parent().expect("the block has a parent directory").to_owned()
}

/// Returns the samples in the dumps of all blocks of one kind, with the `external` labels added.
fn dumped_samples(
    blocks: &[SampleBlock],
    kind: &str,
    external: &[(&str, &str)],
) -> SamplesBySeries {
    let mut all = SamplesBySeries::new();
    for block in blocks.iter().filter(|block| block.kind == kind) {
        let with_external = |series: Series| {
            let mut labels = series.labels.builder();
            for (name, value) in external {
                labels.set(name, value);
            }
            Series { labels: labels.build(), ..series }
        };
        let series: Vec<Series> = block.series().into_iter().map(with_external).collect();
        for (labels, samples) in expected(&series) {
            let into = all.entry(labels).or_default();
            into.floats.extend(samples.floats);
            into.histograms.extend(samples.histograms);
        }
    }
    all
}

/// The kinds of sample blocks that contain raw samples, with their external labels.
const RAW_KINDS: [(&str, &[(&str, &str)]); 5] = [
    ("deletions", &[]),
    ("floats-and-histograms", &[]),
    ("out-of-order", &[]),
    ("start-timestamps", &[]),
    ("thanos-raw", &[("cluster", "eu1"), ("replica", "a")]),
];

#[test]
fn import_preserves_all_samples() {
    let blocks = sample_blocks();
    let fixture = Fixture::new();
    for (kind, _) in RAW_KINDS {
        fixture.import(&kind_dir(&blocks, kind), &["--tenant", kind]);
    }
    let varve = fixture.varve();
    for step in ["imported", "compacted"] {
        if step == "compacted" {
            assert!(!varve.compact(&[]).is_empty());
        }
        for (kind, external) in RAW_KINDS {
            let got = read(&varve.url(&format!("/tenant/{kind}/api/v1/read")));
            assert_same_samples(
                &format!("{kind}, {step}"),
                &got,
                &dumped_samples(&blocks, kind, external),
            );
        }
    }
    // Repeating an import adds nothing, even after the imported blocks have been compacted.
    let text = fixture.import(&kind_dir(&blocks, "out-of-order"), &["--tenant", "out-of-order"]);
    assert!(text.contains("0 samples imported from 0 blocks; 2 already imported"), "{text}");
}

#[test]
fn export_to_prometheus_and_import_from_it_preserve_all_samples() {
    let Some(program) = dependency::ORACLE.require() else { return };
    let blocks = sample_blocks();
    let fixture = Fixture::new();
    for (kind, _) in RAW_KINDS {
        fixture.import(&kind_dir(&blocks, kind), &["--tenant", kind]);
    }
    let varve = fixture.varve();
    assert!(!varve.compact(&[]).is_empty());
    for (kind, external) in RAW_KINDS {
        let want = dumped_samples(&blocks, kind, external);
        let out = fixture.dir.path().join(kind);
        let options = ["--tenant", kind, "--start-timestamps", "--external-label", "from=varve"];
        let result = fixture.run("export", &out.join("oracle"), &options, "");
        assert!(result.ok, "failed to export {kind}: {}", result.text);
        let oracle = Oracle::run(program, &out, &OracleOptions::default());
        let description = format!("{kind}, exported");
        assert_same_samples(&description, &read(&format!("{}/api/v1/read", oracle.url())), &want);

        // Import the same data again from the running Prometheus server.
        let times = want.values().flat_map(|s| s.floats.keys().chain(s.histograms.keys()));
        let (start, end) = (
            times.clone().min().expect("the dump has samples"),
            times.max().expect("the dump has samples"),
        );
        let second = |ms: i64| format!("{}.{:03}", ms / 1000, ms % 1000);
        let (again, start, end) = (format!("{kind}-again"), second(*start), second(end + 1));
        let part = ["--tenant", &again, "--start", &start, "--end", &end];
        fixture.import(Path::new(&oracle.url()), &part);
        let got = read(&varve.url(&format!("/tenant/{again}/api/v1/read")));
        assert_same_samples(&format!("{kind}, imported from Prometheus"), &got, &want);
    }
}

#[test]
fn killed_import_resumes_without_duplicates() {
    let blocks = sample_blocks();
    let fixture = Fixture::new();
    let source = fixture.dir.path().join("source");
    let mut samples = 0;
    let kinds = ["floats-and-histograms", "out-of-order", "start-timestamps"];
    for block in blocks.iter().filter(|block| kinds.contains(&block.kind.as_str())) {
        let id = block.path.file_name().expect("the block path has a file name").to_string_lossy();
        copy(&block.path, &source, &id, |_| {});
        samples += block.series().iter().map(Series::len).sum::<usize>() as u64;
    }
    // Crash the import right after it commits the first of four blocks, before it learns that the
    // commit succeeded.
    let killed = fixture.run("import", &source, &["--jobs", "1"], "catalog.after-manifest=exit");
    assert!(!killed.ok, "{}", killed.text);
    assert!(!fixture.listed("anonymous").is_empty());
    // Two concurrent imports add each remaining block exactly once.
    std::thread::scope(|scope| {
        let import = || scope.spawn(|| fixture.import(&source, &[]));
        [import(), import()].map(|import| import.join().expect("join the import thread"))
    });
    let listed = fixture.listed("anonymous");
    assert_eq!(listed.iter().map(|block| block.samples).sum::<u64>(), samples);
    let text = fixture.import(&source, &[]);
    assert!(text.contains("0 samples imported from 0 blocks; 4 already imported"), "{text}");
    assert_eq!(fixture.listed("anonymous"), listed);

    // A rebuilt catalog has the same samples and still records which blocks were imported. If both
    // imports uploaded a block, the catalog may list the other copy.
    let mut rebuild = crate::tools(fixture.dir.path());
    rebuild.args(["bucket", "rebuild-catalog", "--bucket-url"]).arg(fixture.bucket());
    assert!(rebuild.output().expect("run varve").status.success());
    let samples = |blocks: &[BlockEntry]| {
        let mut all: Vec<_> = blocks.iter().map(|b| (b.range, b.cut, b.samples)).collect();
        all.sort();
        all
    };
    assert_eq!(samples(&fixture.listed("anonymous")), samples(&listed));
    let text = fixture.import(&source, &[]);
    assert!(text.contains("0 samples imported from 0 blocks; 4 already imported"), "{text}");
}

#[test]
fn import_handles_replicas_tenants_and_downsampled_blocks() {
    let blocks = sample_blocks();
    let fixture = Fixture::new();
    let source = fixture.dir.path().join("source");
    let block = |kind: &str| kind_dir(&blocks, kind).join(block_id(&blocks, kind));
    // Two replicas of one Prometheus server, and blocks that Thanos downsampled from one of them.
    copy(&block("thanos-raw"), &source.join("team-a"), "01MA98A446WZ8B95Q27T0TEF0A", |_| {});
    copy(&block("thanos-raw"), &source.join("team-a"), "01MA98A446WZ8B95Q27T0TEF0B", |meta| {
        meta["thanos"]["labels"]["replica"] = "b".into();
        meta["thanos"]["labels"]["__org_id__"] = "team-a".into();
    });
    copy(&block("thanos-5m"), &source.join("team-a"), "01MA98A478PSFWWMSEXJ1SQ2XP", |_| {});
    copy(&block("thanos-1h"), &source.join("team-b"), "01MA98A4CJ23YENV66H9Q8Z858", |_| {});
    // A block that is marked for deletion after compaction, and a block whose upload is incomplete.
    copy(&block("deletions"), &source.join("team-b"), "01MA98A1T6YTDRDE0VWYZB01G8", |_| {});
    let marked = source.join("team-b/01MA98A1T6YTDRDE0VWYZB01G8/deletion-mark.json");
    std::fs::write(marked, "{}").expect("write the deletion mark");
    let incomplete = source.join("team-b/01MA98A1T6YTDRDE0VWYZB01G9");
    std::fs::create_dir_all(incomplete).expect("create a directory");
    let options = ["--replica-label", "replica"];
    let text = fixture.import(&source, &options);
    let finer = "downsampled, and a block with a finer resolution contains the same samples";
    for line in [
        &format!("01MA98A478PSFWWMSEXJ1SQ2XP: {finer}"),
        "01MA98A1T6YTDRDE0VWYZB01G8: marked for deletion",
        "01MA98A1T6YTDRDE0VWYZB01G9: meta.json is missing",
        "from 3 blocks; 0 already imported, 3 skipped",
    ] {
        assert!(text.contains(line), "expected {line} in {text}");
    }

    let varve = fixture.varve();
    let read_tenant = |tenant: &str| read(&varve.url(&format!("/tenant/{tenant}/api/v1/read")));
    let want = dumped_samples(&blocks, "thanos-raw", &[("cluster", "eu1")]);
    assert_same_samples("two replicas", &read_tenant("team-a"), &want);
    let counter = r#"__name__="http_requests_total",cluster="eu1",instance="web-1","#;
    // The tenant has only rollups.
    let partial = read(&varve.url("/tenant/team-b/api/v1/read?partial_response=true"));
    assert!(partial.contains_key(counter));
}

#[test]
fn blocks_round_trip_through_object_storage() {
    let blocks = sample_blocks();
    let fixture = Fixture::new();
    let runtime = tokio::runtime::Runtime::new().expect("build a runtime");
    let server = runtime.block_on(FakeGcs::start()).expect("start the fake GCS server");
    let key = server.service_account_key();
    let options = json!({"google_service_account_key": key, "allow_http": "true"});
    let config = fixture.dir.path().join("config.yaml");
    let text = json!({"bucket": {"client": {"options": options}}}).to_string();
    std::fs::write(&config, text).expect("write configuration");
    let config = ["--config-file", &*config.to_string_lossy()];

    let kind = "floats-and-histograms";
    fixture.import(&kind_dir(&blocks, kind), &[]);
    let (bucket, label) = (Path::new("gs://thanos/here"), ["--external-label", "from=varve"]);
    let result = fixture.run("export", bucket, &[config, label].concat(), "");
    assert!(result.ok, "{}", result.text);
    fixture.import(bucket, &[config, ["--tenant", "again"]].concat());
    let again = read(&fixture.varve().url("/tenant/again/api/v1/read"));
    assert_same_samples("round trip", &again, &dumped_samples(&blocks, kind, &[("from", "varve")]));
}

pub(crate) fn block_id(blocks: &[SampleBlock], kind: &str) -> PathBuf {
    let block = blocks.iter().find(|block| block.kind == kind).expect("find a block of this kind");
    block.path.file_name().expect("the block path has a file name").into()
}
