//! Tests for the gap-filling rule. `varve-head` has a property test that includes storage.
//!
//! A sample is written as its replica and its time in seconds. `x` marks a stale marker, and `=`
//! precedes a value other than the time. A final `@` precedes a start time. `|` is a restart after
//! which the replica of the newest sample is unknown, and `||` is a restart after which it is known.

mod outages;

use varve_model::stale_nan;

use super::*;

fn parse(sample: &str) -> (u16, Point) {
    let (sample, start) = sample.split_once('@').unwrap_or((sample, "0"));
    let start = start.parse::<i64>().unwrap() * 1000;
    let (seconds, value) = sample[1..].split_once('=').unwrap_or((&sample[1..], &sample[1..]));
    let time = seconds.trim_end_matches('x').parse::<i64>().unwrap() * 1000;
    let value = if sample.ends_with('x') { stale_nan() } else { value.parse().unwrap() };
    (u16::from(sample.as_bytes()[0]), Point::float(time, value).with_start(start))
}

/// Returns the replica that wrote the last of the stored samples.
fn source(stored: &[&str]) -> Option<Source> {
    let (replica, Point { time: newest, .. }) = parse(stored.last()?);
    let is_alone = stored.iter().all(|name| parse(name).0 == replica);
    Some(Source { replica, newest, alone_after: if is_alone { i64::MIN } else { newest } })
}

/// Returns the samples that live writes store, in time order.
fn stored(arrivals: &str) -> String {
    let (mut dedup, mut points, mut names) = (HaDedup::default(), Vec::<Point>::new(), Vec::new());
    for name in arrivals.split(' ') {
        if name.starts_with('|') {
            dedup = HaDedup::resume(&points, source(&names).filter(|_| name == "||"));
            continue;
        }
        let (replica, sample) = parse(name);
        if dedup.accept(replica, sample, &points)
            && let Err(at) = points.binary_search_by_key(&sample.time, |point| point.time)
        {
            points.insert(at, sample);
            names.insert(at, name);
        }
    }
    names.join(" ")
}

/// Returns the candidates that an import adds.
fn imported(stored: &str, candidates: &str) -> String {
    let points = |all: &str| all.split_whitespace().map(|s| parse(s).1).collect::<Vec<_>>();
    let flags = fill_gaps(&points(stored), &points(candidates));
    let added = candidates.split(' ').zip(flags).filter(|(_, is_added)| *is_added);
    added.map(|(name, _)| name).collect::<Vec<_>>().join(" ")
}

fn check(cases: &[(&str, &str, &str)]) {
    for (name, arrivals, expected) in cases {
        assert_eq!(stored(arrivals), *expected, "{name}");
    }
}

#[test]
fn each_delta_is_stored_once() {
    let all = "a20@10 a30@20 a40@30 b41@40 a50@41 b52@50 a60@52";
    check(&[
        ("in order", all, all),
        ("late", "a20@10 a30@20 a40@30 a50@41 a60@52 b41@40 b52@50", all),
        ("after a restart", "a20@10 a30@20 a40@30 | b41@40 a50@41 a60@52 || b52@50", all),
        ("duplicates", "a20@10 a30@20 b20@10 b30@20 b31@30 a31@30", "a20@10 a30@20 b31@30"),
        ("overlapping periods", "a20@10 a30@20 b32@22 a40@30 b22@12", "a20@10 a30@20 a40@30"),
    ]);
    let existing = "a20@10 a30@20 a40@30 a50@41 a60@52";
    assert_eq!(imported(existing, "b30@20 b40@30 b41@40 b50@41 b52@50"), "b41@40 b52@50");
}

#[test]
fn cumulative_samples_with_start_timestamps_are_deduplicated() {
    let expected = "a20@10 a35@10 a50=1@40 a65=2@40";
    let arrivals = "a20@10 b22@10 a35@10 a50=1@40 b37@10 b52=1@40 a65=2@40 b67=2@40";
    assert_eq!(stored(arrivals), expected);
    assert_eq!(imported(expected, "b22@10 b37@10 b52=1@40 b67=2@40"), "");
}

#[test]
fn another_replica_takes_over_when_a_scrape_is_missing() {
    check(&[
        ("follower close behind", "A0 B5 A15 B20 A30 B35", "A0 A15 A30"),
        ("follower over half behind", "A0 B10 A15 B25 A30 B40 A45 B55", "A0 A15 B25 B40 B55"),
        ("source dies", "A0 B5 A15 B20 A30 B35 B50 B65", "A0 A15 A30 B50 B65"),
        ("source's sample late", "A0 B5 A15 B20 B35 A30 A45 B50", "A0 A15 B35 A45"),
        ("repeated request", "A0 A15 A30 A15 A30 A45", "A0 A15 A30 A45"),
        ("equal times", "A0 B0 A15 B15", "A0 A15"),
        ("two of three die", "A0 B3 C6 A15 B18 C21 A30 C36 C51 C66", "A0 A15 A30 C51 C66"),
        ("half an interval apart", "A0 B10 A20 B30 B50 A60 B70 A80", "A0 A20 B50 A60 A80"),
    ]);
}

#[test]
fn stale_marker_is_stored_only_if_no_replica_scrapes() {
    check(&[
        ("source fails once", "A0 B5 A15 B20 A30x B35 A45 B50 A60", "A0 A15 B35 A45 A60"),
        ("target ends", "A0 B5 A15 B20 A30x B35x", "A0 A15 B35x"),
        ("other replica ends first", "A0 B5 A15 B20x A30x", "A0 A15 A30x"),
        ("only one replica", "A0 A15 A30 A45x A60", "A0 A15 A30 A45x A60"),
        ("other long silent", "A0 B5 A15 B20 A30 A45 A60 A75x", "A0 A15 A30 A45 A60 A75x"),
        ("target returns", "A0 B5 A15 B20 A30x B35x B95 A105 B110", "A0 A15 B35x B95 A105"),
        ("ends after a restart", "A0 A15 A30 | B35x A45x", "A0 A15 A30 B35x"),
        ("ends in a gap", "A0 A15 A30 A300 B35 B50 B65x", "A0 A15 A30 B50 B65x A300"),
        ("lagging replica fails once", "A0 A15 A30 A45 B5 B20x B35", "A0 A15 A30 A45"),
        ("lagging replica ends too", "A0 A15 A30x A300 B5 B20 B35x", "A0 A15 A30x A300"),
    ]);
}

#[test]
fn lagging_replica_fills_every_gap() {
    check(&[
        (
            "several gaps",
            "A0 A15 A45 A60 A105 B5 B20 B35 B50 B65 B80 B95 B110",
            "A0 A15 B35 A45 A60 B80 B95 A105",
        ),
        ("almost half an interval apart", "A0 A15 A45 B7 B22 B37 B52", "A0 A15 B37 A45"),
        ("before the first sample", "A45 A60 B5 B20 B35 B50", "B5 B20 B35 A45 A60"),
        ("every second scrape", "A0 A30 A60 B5 B20 B35 B50 B65", "A0 B20 A30 B50 A60"),
        ("after a restart", "A0 A15 A30 A60 | B5 B20 B35 B50 B65", "A0 A15 A30 B50 A60"),
        ("retry after taking over", "A0 A15 A30 B5 B20 B35 B50 B5 B20 B35", "A0 A15 A30 B50"),
        (
            "the interval became shorter",
            "A0 A60 A120 A180 A240 A300 A315 A330 B20 B80 B140",
            "A0 A60 A120 A180 A240 A300 A315 A330",
        ),
    ]);
}

#[test]
fn interval_is_measured_per_replica() {
    check(&[
        ("one hour", "A0 B1500 A3600 B5100 A7200 B8700", "A0 B1500 A3600 A7200"),
        ("three replicas", "A0 B200 C400 A900 B1100 C1300 A1800", "A0 B200 C400 A900 A1800"),
        (
            "the interval became longer",
            "A0 B5 A15 B20 A315 B415 A615 B715 A915 B1015",
            "A0 A15 A315 B415 A615 A915",
        ),
        ("one sample before a restart", "A0 | A15 A30", "A0 A15 A30"),
        ("a gap before a restart", "A0 A300 | A315", "A0 A300 A315"),
        ("late samples of a single replica", "A0 A60 A30 A15 A16", "A0 A15 A16 A30 A60"),
    ]);
}

#[test]
fn reordered_samples_are_stored_once() {
    check(&[
        (
            "neighbors swapped",
            "A0 B5 A15 B20 A45 A30 A75 A60 A105 A90 A135 A120",
            "A0 A15 A30 A45 A60 A75 A90 A105 A120 A135",
        ),
        (
            "both replicas",
            "A0 B5 A15 B20 A45 B50 A30 B35 B80 A75 B65 A60 A105 A90 B110 B95",
            "A0 A15 A30 A45 B65 B80 A90 A105",
        ),
        ("newest first", "A45 A30 A15 A0 B50 B35 B20 B5", "A0 A15 A30 A45"),
        (
            "live samples within a backlog",
            "A0 A3600 B3605 A30 A60 A90 A3630 A120",
            "A0 A30 A60 A90 A120 A3600 A3630",
        ),
    ]);
}

#[test]
fn known_source_keeps_its_irregular_samples_after_a_restart() {
    check(&[
        ("shorter step", "A0 A60 A120 A180 A240 || A245", "A0 A60 A120 A180 A240 A245"),
        ("late sample", "A0 A60 A120 A180 A240 || A125", "A0 A60 A120 A125 A180 A240"),
        ("other replica", "A0 A60 A120 A180 A240 || B245 B125", "A0 A60 A120 A180 A240"),
        ("retry after taking over", "A0 A15 A30 B5 B20 B35 B50 || B20 B35", "A0 A15 A30 B50"),
        ("skew of one interval", "A0 A5 A10 A15 A20 || B25=19", "A0 A5 A10 A15 A20"),
    ]);
}

/// The caller reads shipped samples only on demand, so `needs_history` must hold for a whole batch.
#[test]
fn duplicates_in_a_range_without_gaps_need_no_stored_samples() {
    let (mut dedup, none) = (HaDedup::default(), Vec::<Point>::new());
    for seconds in (0..=300).step_by(15) {
        assert!(dedup.accept(1, Point::float(seconds * 1000, 0.0), &none));
    }
    let backlog = [5, 20, 65, 110, 125, 140].map(|seconds| Point::float(seconds * 1000, 0.0));
    assert!(backlog.iter().all(|sample| !dedup.needs_history(2, *sample)));
    assert!(backlog.iter().all(|sample| !dedup.accept(2, *sample, &none)));
}

#[test]
fn clock_skew_does_not_reset_a_counter() {
    check(&[
        ("newest sample", "A0 A5 A10 B13=9 B18=14", "A0 A5 A10 B18=14"),
        ("late sample", "A0 A5 A10 A25 B17=21 B22=26", "A0 A5 A10 B17=21 A25"),
        ("counter that rarely increases", "A0=5 A5=5 A10=6 B13=5 B18=6", "A0=5 A5=5 A10=6 B18=6"),
        (
            "three intervals",
            "A0 A15 A30 A45 A60 B77=32 B92=47 B107=62",
            "A0 A15 A30 A45 A60 B107=62",
        ),
        ("start of the series", "A60 B35=62 A120", "A60 A120"),
        ("real reset", "A100 A105 A110 B113=1", "A100 A105 A110 B113=1"),
        ("gauge", "A0 A5=20 A10 B13=9", "A0 A5=20 A10 B13=9"),
    ]);
}

#[test]
fn gauge_keeps_its_changes() {
    for arrivals in [
        "A0=0 A15=0 A30=1 A45=1 A60=1 A75=1 | A90=0 A105=1",
        "A0=0 A15=0 A30=0 A45=0 A60=0 A75=1 | A90=0",
        "A0 A1 A2 A3 A4 A5 | A6=3 A7=3 A8=3",
        "A0=0 A15=0 A30=1 A45=1 A60=1 B70=0",
    ] {
        assert_eq!(stored(arrivals), arrivals.replace("| ", ""));
    }
    assert_eq!(stored("A0=1 A15=1 A60=1 B31=0 B46=7"), "A0=1 A15=1 B31=0 B46=7 A60=1");
    assert_eq!(imported("A0=1 A15=1 A60=1 A75=1", "B31=0 B46=7"), "B31=0 B46=7");
    assert_eq!(imported("A0 A15 A60 A75", "A30=5 A45=70"), "A30=5 A45=70");
}

#[test]
fn import_only_fills_gaps() {
    let steady = "A0 A60 A120 A180 A240";
    let cases = [
        ("no stored samples", "", "B0 B1 B2x", "B0 B1 B2x"),
        ("gap", "A0 A15 A60 A75", "B5 B20 B35 B50 B65 B80 B95", "B35 B50 B95"),
        ("same samples", "A0 A15 A30x", "B0 B15 B30x", ""),
        ("shorter interval", steady, "B15 B30 B45 B75 B90 B105", ""),
        ("isolated samples", "A0 A600 A1200 A1800 A2400", "B5 B20 B35", "B20 B35"),
        ("series returns", "A0 A15 A30x", "B305 B320 B335x", "B305 B320 B335x"),
        ("failed scrape of the candidate", steady, "B20 B80x B140", ""),
    ];
    for (name, stored, candidates, expected) in cases {
        assert_eq!(imported(stored, candidates), expected, "{name}");
    }
}

#[test]
fn merge_keeps_the_samples_that_live_writes_store() {
    let arrivals = "A0 A0 B5 A15 B20 A30x B35 A45 B50 A60x B65x";
    let mut merge = ReplicaMerge::default();
    let kept = arrivals.split(' ').filter(|name| merge.accept(parse(name).0, parse(name).1));
    assert_eq!(kept.collect::<Vec<_>>().join(" "), "A0 A15 B35 A45 B65x");
}

#[test]
fn extreme_timestamps_do_not_overflow() {
    let times = [i64::MIN, i64::MIN + 1, -1, 0, 1, i64::MAX - 1, i64::MAX];
    let points = times.map(|time| Point::float(time, 1.0));
    assert_eq!(fill_gaps(&points, &points), [false; 7]);
    let (mut dedup, stored) = (HaDedup::default(), points.to_vec());
    for (replica, sample) in [1, 2].into_iter().cycle().zip(points.repeat(3)) {
        dedup.accept(replica, sample, &stored);
    }
    assert_eq!(dedup.newest(), i64::MAX);
}

/// A partition's leader keeps one `HaDedup` for every series of an HA pair.
#[test]
fn state_fits_in_40_bytes() {
    assert!(size_of::<HaDedup>() <= 40, "{}", size_of::<HaDedup>());
}

#[test]
fn skipping_far_scrapes_does_not_change_the_result_of_the_rule() {
    for interval in [15_000, 60_000, 600_000, 3_600_000, 21_600_000] {
        let scrape = |n: i64, offset| Point::float(n * interval + offset, n as f64);
        for offset in [0, interval / 10, interval / 2, -interval / 3] {
            let scrapes = Vec::from_iter((0..2_000).map(|n| scrape(n, offset)));
            for stored in [[0..0, 0..0], [-9..1, 1_999..2_009], [0..700, 1_400..1_401]] {
                let known = Vec::from_iter(stored.into_iter().flatten().map(|n| scrape(n, 0)));
                let fills = fill_gaps_with_scrapes(&known, &scrapes);
                assert!(fills == fill_gaps(&known, &scrapes), "{interval} ms, offset {offset}");
            }
        }
    }
}
