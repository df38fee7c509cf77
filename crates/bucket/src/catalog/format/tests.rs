//! Tests for the catalog encoding: golden files and malformed input.

use proptest::prelude::*;
use varve_model::{Deletion, MatchOp, Matcher, TenantId, TimeRange};

use super::*;

fn path() -> ObjectPath {
    paths::manifest(&TenantId::anonymous(), 7)
}

fn manifest(windows: &[i64]) -> Manifest {
    let leaf = |window_end: &i64| LeafRef {
        window_end: *window_end,
        name: paths::leaf_name(Ulid::from_parts(1, 2), 3),
        size: 4,
        blocks: 1,
        quarantined: false,
        start: window_end - 5,
        changed_ms: 6,
    };
    Manifest {
        format: write_version(),
        tenant: TenantId::ANONYMOUS.to_owned(),
        version: 7,
        token: "t".to_owned(),
        created_ms: -8,
        causes: vec![
            Cause::Ship(CutKey { partition: 1, window_end: 2, cut: 3 }),
            Cause::Fence,
            Cause::Merge,
        ],
        leaves: windows.iter().map(leaf).collect(),
        fresh: Vec::new(),
        raw_horizon: None,
        deletions: Vec::new(),
    }
}

/// Returns the JSON of `manifest(&[10])` in the given format.
fn json(format: u32) -> String {
    let rest = concat!(
        r#""tenant":"anonymous","version":7,"token":"t","created_ms":-8,"#,
        r#""causes":[{"ship":{"partition":1,"window_end":2,"cut":3}},"fence","merge"],"#,
        r#""leaves":[{"window_end":10,"#,
        r#""name":"00000000010000000000000002-00000000000000000000000000000003.json","#,
        r#""size":4,"blocks":1,"start":5,"changed_ms":6}],"masks":[]}"#
    );
    format!(r#"{{"format":{format},{rest}"#)
}

#[test]
fn format_3_manifest_matches_golden_file() {
    let golden = include_bytes!("../../../testdata/manifest-3.json.zst");
    assert_eq!(Manifest::decode(&path(), "anonymous", 7, golden).unwrap(), manifest(&[10]));
    let bytes = manifest(&[10]).encode().unwrap();
    assert_eq!(std::str::from_utf8(&unpack(&path(), &bytes).unwrap()).unwrap(), json(3));
}

#[test]
fn block_entry_keeps_its_stored_field_names() {
    let json = r#"{"version":4,"id":"01ARZ3NDEKTSV4RRFFQ69G5FAV","range":{"start":0,"end":7200000},
        "min_time":1,"max_time":2,"min_hash":0,"max_hash":9,"level":0,"resolution":0,
        "sources":[],"term":0,"index":0,"partition":0,"cut":0,"created_ms":0,"series":0,
        "samples":0,"min_name":"","max_name":"","born":7,"set_aside":"why","files":{}}"#;
    let entry: BlockEntry = serde_json::from_str(json).unwrap();
    assert_eq!((entry.data_version, entry.quarantine_reason.as_deref()), (7, Some("why")));
    assert_eq!(serde_json::to_string(&entry).unwrap(), json.replace(char::is_whitespace, ""));
}

#[test]
fn large_manifest_compresses_tenfold() {
    let manifest = manifest(&Vec::from_iter(0..500));
    let (json, packed) = (encode(&manifest).unwrap(), manifest.encode().unwrap());
    assert!(packed.len() * 10 < json.len(), "{} of {} bytes", packed.len(), json.len());
    assert_eq!(Manifest::decode(&path(), "anonymous", 7, &packed).unwrap(), manifest);
}

#[test]
fn unsupported_formats_are_rejected_with_their_version() {
    let too_old = "predates release 0.1.0; the oldest supported format is 3";
    let too_new = "requires a newer build; the newest supported format is 3";
    for (format, cause) in [(1, too_old), (2, too_old), (4, too_new)] {
        let found = Manifest { format, ..manifest(&[]) };
        for bytes in [encode(&found).unwrap(), pack(&found).unwrap()] {
            let error = Manifest::decode(&path(), "anonymous", 7, &bytes).unwrap_err();
            assert!(matches!(error, CatalogError::Format { .. }), "{error}");
            let expected = format!("failed to read {}: format {format} {cause}", path());
            assert_eq!(error.to_string(), expected);
        }
    }
}

#[test]
fn fresh_entries_match_golden_json() {
    let cuts = vec![CutKey { partition: 1, window_end: 2, cut: 3 }];
    let fresh = vec![Leaf { cuts, ..Leaf::empty(9) }];
    let manifest = Manifest { causes: Vec::new(), fresh, ..manifest(&[]) };
    let json = concat!(
        r#"{"format":3,"tenant":"anonymous","version":7,"token":"t","created_ms":-8,"#,
        r#""causes":[],"leaves":[],"fresh":[{"format":3,"window_end":9,"blocks":[],"#,
        r#""cuts":[{"partition":1,"window_end":2,"cut":3}]}],"masks":[]}"#
    );
    assert_eq!(std::str::from_utf8(&encode(&manifest).unwrap()).unwrap(), json);
    let read = Manifest::decode(&path(), "anonymous", 7, json.as_bytes()).unwrap();
    assert_eq!(read, manifest);
}

#[test]
fn deletion_matches_golden_json() {
    let selectors = vec![vec![
        Matcher::equal("job", "a"),
        Matcher::new(MatchOp::NotRegex, "env", "x|y.*").unwrap(),
    ]];
    let deletion = Deletion { version: 6, selectors, range: TimeRange::new(-1, 2) };
    let deletions = vec![ListedDeletion { id: Ulid::from_parts(1, 2), deletion }];
    let manifest = Manifest { deletions, ..manifest(&[]) };
    let json = String::from_utf8(encode(&manifest).unwrap().to_vec()).unwrap();
    let expected = concat!(
        r#""masks":[{"name":"00000000010000000000000002","start":-1,"end":2,"version":6,"#,
        r#""selectors":[[["job","=","a"],["env","!~","x|y.*"]]]}]}"#
    );
    assert!(json.ends_with(expected), "{json}");
    let read = |json: &str| Manifest::decode(&path(), "anonymous", 7, json.as_bytes());
    assert_eq!(read(&json).unwrap(), manifest);
    for (good, bad) in [("!~", "~~"), ("x|y", "x(y"), ("0000000001", "000000001")] {
        assert!(read(&json.replace(good, bad)).is_err(), "{bad}");
    }
}

#[test]
fn inconsistent_objects_are_rejected() {
    let check = |manifest: &Manifest, tenant: &str, version: u64, expected: &str| {
        let bytes = manifest.encode().unwrap();
        let error = Manifest::decode(&path(), tenant, version, &bytes).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    };
    check(&manifest(&[]), "anonymous", 8, "version 7");
    check(&manifest(&[]), "other", 7, "\"anonymous\"");
    check(&manifest(&[3, 2]), "anonymous", 7, "not in order");
    check(&manifest(&[3, 3]), "anonymous", 7, "not in order");
    let twice = Manifest { fresh: vec![Leaf::empty(3), Leaf::empty(3)], ..manifest(&[]) };
    check(&twice, "anonymous", 7, "fresh entries are not in order");
    let newer = Manifest { format: write_version() + 1, ..manifest(&[]) };
    check(&newer, "anonymous", 7, "format 4");
    let (reference, bytes) = Leaf::empty(5).encode(Ulid::nil(), 0).unwrap();
    assert!(Leaf::decode(&path(), &reference, &bytes).is_ok());
    let other = LeafRef { window_end: 6, ..reference.clone() };
    assert!(Leaf::decode(&path(), &other, &bytes).is_err());
    let more = LeafRef { blocks: 1, ..reference };
    assert!(Leaf::decode(&path(), &more, &bytes).is_err());
}

proptest! {
    #[test]
    fn random_bytes_fail_to_decode(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let reference = manifest(&[1]).leaves[0].clone();
        prop_assert!(Manifest::decode(&path(), "anonymous", 7, &bytes).is_err());
        prop_assert!(Leaf::decode(&path(), &reference, &bytes).is_err());
        prop_assert!(decode::<FloorObject>(&path(), &bytes).is_err());
        prop_assert!(decode::<Hint>(&path(), &bytes).is_err());
    }

    #[test]
    fn damaged_manifests_never_panic(at in any::<prop::sample::Index>(), byte in any::<u8>()) {
        let manifest = manifest(&[1, 2, 3]);
        for whole in [encode(&manifest).unwrap(), manifest.encode().unwrap()] {
            let mut bytes = whole.to_vec();
            let at = at.index(bytes.len());
            bytes[at] = byte;
            let read = Manifest::decode(&path(), "anonymous", 7, &bytes);
            if whole.starts_with(&ZSTD_MAGIC) {
                // The checksum covers the content, but a few bits of the frame header are ignored.
                prop_assert!(read.is_err() || read.unwrap() == manifest, "byte {at} is {byte}");
            }
            bytes.truncate(at);
            prop_assert!(Manifest::decode(&path(), "anonymous", 7, &bytes).is_err());
        }
    }
}
