//! A layout in which Thanos serves the time before a migration, and Varve the time after it.

use std::path::Path;
use std::process::Command;

use varve_model::DAY_MS;
use varve_tests::differ::data::Data;
use varve_tests::thanos::Thanos;
use varve_tests::varve::Varve;

use super::layout::{Layout, Member, Share, config};
use crate::BINARY;

/// Time from the start of the data until the switch. Many samples have exactly that timestamp.
const HISTORY_MS: i64 = 20 * 60_000;
/// Time before and after the switch for which both systems have samples.
const OVERLAP_MS: i64 = 10 * 60_000;

/// Starts Varve and a Thanos store gateway that holds the beginning of `data`. Returns `None` if
/// Thanos is not installed.
///
/// Each system also has samples on the other side of the switch. Their timestamps differ by a
/// millisecond, so deduplication does not hide a read beyond the bound.
pub(super) fn start(dir: &Path, data: &Data) -> Option<Layout> {
    let switch_ms = data.start + HISTORY_MS;
    let between = |after: i64, until: i64| data.filtered(|_, time| time > after && time <= until);
    let history = between(i64::MIN, switch_ms).requests();
    let after_switch = between(switch_ms - 1, switch_ms + OVERLAP_MS).shifted(1).sample_requests();
    let thanos = start_store_gateway(dir, [history, after_switch].concat())?;

    let config = format!(
        "{}federation: {{clusters: [{{kind: thanos, url: 'http://{}', max_time: '{}'}}]}}",
        config(4, false),
        thanos.address(),
        rfc3339(switch_ms)
    );
    let endpoint = Varve::new(BINARY, "varve", dir).config(&config).started();
    let member = Member::varve(&endpoint, Share::After(switch_ms));
    member.write(between(switch_ms - OVERLAP_MS, switch_ms).shifted(-1).sample_requests());
    Some(Layout { endpoint, members: vec![member], _processes: vec![Box::new(thanos)] })
}

/// Starts a store gateway over Prometheus blocks with the samples of `requests`.
fn start_store_gateway(dir: &Path, requests: Vec<Vec<u8>>) -> Option<Thanos> {
    let (bucket, blocks) = (format!("file://{}", dir.join("bucket").display()), dir.join("blocks"));
    let varve = Varve::new(BINARY, "history", dir).bucket(&bucket).config(&config(1, false));
    let varve = varve.started();
    Member::varve(&varve, Share::After(i64::MIN)).write(requests);
    varve.ship();
    let mut export = Command::new(BINARY);
    export.args(["tools", "export"]).arg(&blocks).args(["--bucket-url", &bucket]);
    // Thanos requires an external label. Federation removes this label by default.
    export.args(["--external-label", "prometheus_replica=0", "--data-dir"]).arg(dir.join("tools"));
    let output = export.output().expect("run the export");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let storage = format!("{{type: FILESYSTEM, config: {{directory: '{}'}}}}", blocks.display());
    let data_dir = format!("--data-dir={}", dir.join("store").display());
    Thanos::start("store", dir, "store", &[&data_dir, &format!("--objstore.config={storage}")])
}

/// Formats a time between 1970 and 2099, rounded down to seconds.
fn rfc3339(time_ms: i64) -> String {
    let (mut year, mut month, mut day) = (1970, 1, time_ms / DAY_MS + 1);
    loop {
        let length = match month {
            2 => 28 + i64::from(year % 4 == 0),
            4 | 6 | 9 | 11 => 30,
            _ => 31,
        };
        if day <= length {
            break;
        }
        (year, month, day) = (year + month / 12, month % 12 + 1, day - length);
    }
    let seconds = time_ms % DAY_MS / 1000;
    let (hour, minute, second) = (seconds / 3600, seconds / 60 % 60, seconds % 60);
    format!("{year}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}Z")
}
