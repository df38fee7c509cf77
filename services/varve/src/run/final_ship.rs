//! Decides whether a clean stop ships the samples that have no other replica.

use std::path::Path;

use tokio::time::Instant;
use varve_config::Config;
use varve_ingester::FinalShipment;

/// The share of `server.shutdown_timeout` after which the shipment is abandoned, so that the remaining
/// steps of the shutdown can finish.
const TIMEOUT_SHARE: f64 = 0.75;

/// Returns the shipment of a shutdown that starts now. `is_clean` is `false` after a fatal error.
pub(super) fn plan(config: &Config, is_clean: bool) -> FinalShipment {
    FinalShipment {
        deadline: Instant::now() + config.server.shutdown_timeout.0.mul_f64(TIMEOUT_SHARE),
        includes_unreplicated: is_clean && !is_inside(&config.bucket_url(), &config.data_dir),
    }
}

/// Returns whether the bucket at `url` is stored in `dir`, and would therefore be lost with it.
fn is_inside(url: &str, dir: &Path) -> bool {
    let path = url.strip_prefix("file://").map(|rest| rest.trim_start_matches("localhost"));
    let bucket = Path::new(path.unwrap_or(url)).canonicalize();
    bucket.is_ok_and(|bucket| dir.canonicalize().is_ok_and(|dir| bucket.starts_with(dir)))
}

/// Returns the error of a shutdown whose shipment has failed because of `cause`.
pub(super) fn error(config: &Config, cause: &str) -> String {
    format!(
        "failed to ship the recent samples at shutdown: {cause}; they remain in {}, so start the next \
         process with this data directory",
        config.data_dir.display()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_is_inside_the_data_directory_only_if_its_files_are() {
        let root = tempfile::tempdir().unwrap();
        for dir in ["data/bucket", "data-2"] {
            std::fs::create_dir_all(root.path().join(dir)).unwrap();
        }
        std::os::unix::fs::symlink("../data-2", root.path().join("data/link")).unwrap();
        let data = root.path().join("data");
        for (path, expected) in [
            ("data/bucket", true),
            ("data-2/../data/bucket", true),
            ("data-2", false),
            ("data/../data-2", false),
            ("data/link", false),
        ] {
            for scheme in ["", "file://", "file://localhost"] {
                let url = format!("{scheme}{}/{path}", root.path().display());
                assert_eq!(is_inside(&url, &data), expected, "{url}");
            }
        }
        assert!(!is_inside("s3://data/bucket", &data));
    }
}
