//! Fuzz checks for the catalog, which lists a tenant's blocks in the bucket.
//!
//! Regardless of the content of any catalog object, reads, commits, garbage collection and rebuilds
//! must succeed or return an error.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use object_store::memory::InMemory;
use tokio::runtime::{Builder, Runtime};
use varve_bucket::catalog::{Cause, CutKey, gc, rebuild::rebuild_catalog};
use varve_bucket::{Bucket, BucketConfig, Catalog, CatalogConfig, Change, Metrics, paths};
use varve_model::{TenantId, TimeRange};
use varve_runtime::ManualClock;
use varve_runtime::config::HumanDuration;
use xxhash_rust::xxh3::xxh3_128;

use crate::seed::{NOW_MS, Seeds};

const ID: &str = "01ARZ3NDEKTSV4RRFFQ69G5FAV";

/// A valid catalog manifest. The fuzzer mutates this object and the valid objects that follow.
const MANIFEST: &str = concat!(
    r#"{"format":3,"tenant":"t","version":1,"token":"a","created_ms":1720000800000,"#,
    r#""causes":[{"ship":{"partition":1,"window_end":1720000800000,"cut":3}}],"#,
    r#""leaves":[],"fresh":[{"format":3,"window_end":1720000800000,"blocks":[],"#,
    r#""cuts":[{"partition":1,"window_end":1720000800000,"cut":3}]}],"masks":[]}"#
);
const LEAF: &str = concat!(
    r#"{"format":3,"window_end":1720000800000,"blocks":[],"#,
    r#""cuts":[{"partition":1,"window_end":1720000800000,"cut":3}]}"#
);
const FLOOR: &str = r#"{"format":3,"version":1,"seen":2,"token":"b","created_ms":1720000800000}"#;
const HINT: &str = r#"{"format":3,"version":1,"floor_sequence":0}"#;
const GONE: &str = r#"{"format":3,"cuts":[{"partition":1,"window_end":1720000800000,"cut":3}]}"#;
const DELETION: &str = concat!(
    r#"{"format":3,"deletion":{"name":"01ARZ3NDEKTSV4RRFFQ69G5FAV","start":0,"end":1720000800000,"#,
    r#""version":1,"selectors":[[["__name__","=~","up|down"],["job","!=","a"]]]}}"#
);
/// Returns a valid block entry as JSON, for insertion into the `blocks` list of `MANIFEST` or
/// `LEAF`.
fn entry() -> String {
    let json = include_bytes!("../../crates/block/testdata/block-v4-two-hours/block.json");
    let meta = varve_block::BlockMeta::from_json(json).expect("the golden block.json is valid");
    serde_json::to_string(&varve_block::BlockEntry::new(&meta)).expect("the block entry serializes")
}

/// Runs the catalog operations after replacing one object.
///
/// The first input byte selects the object. If the second byte is odd, the remaining input is the
/// object's content. Otherwise, it mutates a valid object: each group of three bytes is a
/// little-endian offset and a new byte.
pub(crate) fn objects(bytes: &[u8]) {
    let [choice, raw, rest @ ..] = bytes else { return };
    let choice = usize::from(*choice) % 7;
    static TEXTS: OnceLock<[String; 7]> = OnceLock::new();
    let texts = TEXTS.get_or_init(|| {
        let with = |text: &str| text.replace("\"blocks\":[]", &format!("\"blocks\":[{}]", entry()));
        let block = include_str!("../../crates/block/testdata/block-v4-two-hours/block.json");
        let other = [FLOOR, HINT, GONE, block, DELETION].map(str::to_owned);
        let [floor, hint, gone, block, deletion] = other;
        [with(MANIFEST), with(LEAF), floor, hint, gone, block, deletion]
    });
    let text = if raw & 1 == 1 {
        rest.to_vec()
    } else {
        let mut text = texts[choice].clone().into_bytes();
        for change in rest.as_chunks::<3>().0 {
            let at = usize::from(u16::from_le_bytes([change[0], change[1]])) % text.len();
            text[at] = change[2];
        }
        text
    };
    runtime().block_on(exercise_catalog(choice, text));
}

fn runtime() -> &'static Runtime {
    static RUNTIME: OnceLock<Runtime> = OnceLock::new();
    RUNTIME.get_or_init(|| {
        Builder::new_current_thread().enable_time().build().expect("failed to build the runtime")
    })
}

async fn exercise_catalog(choice: usize, text: Vec<u8>) {
    let tenant = TenantId::new("t").expect("valid tenant ID");
    let config = BucketConfig {
        max_retries: 0,
        min_backoff: HumanDuration::from_millis(0),
        ..BucketConfig::default()
    };
    let bucket = Bucket::from_store(Arc::new(InMemory::new()), &config, Metrics::default());
    let mut manifest = MANIFEST.as_bytes().to_vec();
    let path = match choice {
        0 => {
            manifest.clone_from(&text);
            paths::manifest(&tenant, 1)
        }
        1 => {
            let name = format!("{ID}-{:032x}.json", xxh3_128(&text));
            // The manifest records the number of blocks in each block list (leaf) that it
            // references. Use the fuzzed leaf's actual count, so that a mismatch does not cause an
            // early rejection.
            let leaf: Option<serde_json::Value> = serde_json::from_slice(&text).ok();
            let blocks = leaf.and_then(|l| l["blocks"].as_array().map(Vec::len)).unwrap_or(0);
            manifest = format!(
                r#"{{"format":3,"tenant":"t","version":1,"token":"a","created_ms":1,"causes":[],"leaves":[{{"window_end":1720000800000,"name":"{name}","size":{},"blocks":{blocks},"start":1719993600000,"changed_ms":1}}]}}"#,
                text.len()
            )
            .into_bytes();
            paths::leaf(&tenant, &name)
        }
        2 => paths::floor(&tenant, 1),
        3 => paths::hint(&tenant),
        4 => paths::gone(&tenant).join(&format!("{ID}.json")),
        5 => {
            let id = ID.parse().expect("valid block ID");
            paths::block_file(&tenant, id, "block.json")
        }
        _ => paths::tenant(&tenant).join("deletions").join(&format!("{ID}.json")),
    };
    bucket.put(&path, Bytes::from(text)).await.expect("in-memory put succeeds");
    bucket
        .put(&paths::manifest(&tenant, 1), Bytes::from(manifest))
        .await
        .expect("in-memory put succeeds");

    let clock = Arc::new(ManualClock::new(NOW_MS));
    let catalog = Catalog::open(bucket, clock.clone(), CatalogConfig::default())
        .expect("failed to open the catalog");
    if let Ok(newest) = catalog.newest(&tenant).await {
        newest.block_count();
        let _ = newest.blocks(TimeRange::window(NOW_MS)).await;
        let _ = newest.has_cut(CutKey { partition: 1, window_end: NOW_MS, cut: 3 }).await;
        for block in newest.all_blocks().await.unwrap_or_default() {
            let change = Change::remove(Cause::Retention, [&block]);
            let _ = catalog.commit(&tenant, change).await;
        }
    }
    let _ = catalog.receipts(&tenant, 9).await;
    clock.advance(std::time::Duration::from_secs(3 * 86_400));
    let _ = gc::collect(&catalog, &tenant).await;
    let _ = rebuild_catalog(&catalog, &tenant).await;
}

/// Returns each valid object without changes.
pub(crate) fn seeds() -> Seeds {
    (0..7).map(|choice| vec![choice, 0]).collect()
}
