//! Tests imports from a fake server that has the export API of VictoriaMetrics 1.154.1.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use varve_model::stale_nan;

use crate::import_export::{Fixture, read};

const SUMS: &str = r#"{"metric":{"__name__":"h_sum"},"values":[5,null],"timestamps":[10000,20000]}
"#;
const OTHERS: &str = r#"{"metric":{"__name__":"h_count"},"values":[0,0],"timestamps":[10000,20000]}
{"metric":{"__name__":"h_bucket","vmrange":"1.000e+00...2.000e+00"},"values":[1],"timestamps":[10000]}
{"metric":{"job":"unnamed"},"values":[1],"timestamps":[10000]}
{"metric":{"__name__":"m"},"values":[1,3,2,"-Infinity",99000000000000000000000000000000000000],"timestamps":[10000,10000,10000,20000,29999]}
"#;

/// The form of [`OTHERS`] with `reduce_mem_usage=1`. The lines of a series overlap, in any order.
const STORAGE_BLOCKS: &str = r#"{"metric":{"__name__":"h_count"},"values":[0],"timestamps":[20000]}
{"metric":{"__name__":"m"},"values":[1,null],"timestamps":[10000,20000]}
{"metric":{"__name__":"h_bucket","vmrange":"1.000e+00...2.000e+00"},"values":[1],"timestamps":[10000]}
{"metric":{"job":"unnamed"},"values":[1],"timestamps":[10000]}
{"metric":{"__name__":"m"},"values":[3,"-Infinity",99000000000000000000000000000000000000],"timestamps":[10000,20000,29999]}
{"metric":{"__name__":"h_count"},"values":[0],"timestamps":[10000]}
{"metric":{"__name__":"m"},"values":[2,null],"timestamps":[10000,29999]}
"#;
const SAMPLE_LIMIT: &str = "cannot select more than -search.maxSamplesPerQuery=5 samples";

/// Starts the server and returns its URL. While `breaks` is set, a transfer fails after its last line.
/// If `is_large`, [`OTHERS`] exceed the limit of a query.
fn start(breaks: Arc<AtomicBool>, is_large: bool) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("listen");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();
            // Both ends of the range are inclusive.
            let (status, body) = match head.contains("start=10.000&end=29.999") {
                _ if !head.contains("Bearer secret") => (401, ""),
                false => (200, ""),
                true if !head.contains("__name__%21") => (200, SUMS),
                true if head.contains("reduce_mem_usage=1") => (200, STORAGE_BLOCKS),
                true if is_large => (400, SAMPLE_LIMIT),
                true => (200, OTHERS),
            };
            let is_broken = body.contains("h_count") && breaks.load(Ordering::Relaxed);
            let length = body.len() + usize::from(is_broken);
            let _ = write!(
                stream,
                "HTTP/1.1 {status} Status\r\nContent-Type: application/stream+json\r\n\
                 Content-Length: {length}\r\nConnection: close\r\n\r\n{body}"
            );
        }
    });
    url
}

#[test]
fn export_is_imported_only_if_it_is_complete() {
    import_after_failures(false);
}

#[test]
fn export_beyond_the_sample_limit_is_read_by_storage_block() {
    import_after_failures(true);
}

fn import_after_failures(is_large: bool) {
    let (fixture, breaks) = (Fixture::new(), Arc::new(AtomicBool::new(true)));
    let url = start(Arc::clone(&breaks), is_large);
    let flags = [
        "--start",
        "1970-01-01T00:00:10Z",
        "--end",
        "1970-01-01T00:00:30Z",
        "--source-header",
        "Authorization: Bearer secret",
    ];
    let named = [&flags[..], &["--match={__name__=~'.+'}"]].concat();
    for (flags, error) in [(&flags[..4], "401"), (&named[..], "failed to export series")] {
        let output = fixture.run("import", Path::new(&url), flags, "");
        assert!(!output.ok && output.text.contains(error), "{}", output.text);
        assert!(!output.text.contains("--skip-block"), "{}", output.text);
        assert!(fixture.listed("anonymous").is_empty());
    }
    breaks.store(false, Ordering::Relaxed);
    assert!(fixture.refusals(Path::new(&url), &flags).contains("without a metric name"));
    let output = fixture.import(Path::new(&url), &named);
    assert!(output.contains("Examples: h_bucket"), "{output}");

    let stored = read(&fixture.varve().url("/api/v1/read"));
    let values = |name: &str| {
        Vec::from_iter(stored[&format!("__name__={name:?},")].floats.values().copied())
    };
    assert_eq!(values("m"), [3.0, f64::NEG_INFINITY, 9.9e37].map(f64::to_bits));
    assert_eq!(values("h_sum"), [5.0, stale_nan()].map(f64::to_bits));
    assert_eq!(values("h_count"), [0.0, stale_nan()].map(f64::to_bits));
    assert_eq!(stored.len(), 4);
}
