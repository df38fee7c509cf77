//! Generated senders lose periods, and the gaps must be exactly those periods.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use varve_model::{Column, stale_nan};

use super::*;

const MINUTE: i64 = 60_000;
const END_MS: i64 = 300 * MINUTE;

/// A sender with several queues, each of which loses some periods.
#[derive(Default)]
struct Scenario {
    /// All delivered samples of each series, with the lag of its queue.
    series: Vec<(Series, i64)>,
    /// The timestamps of the lost scrapes that are part of a run of two or more.
    lost: Vec<i64>,
    /// The periods in which a scrape was lost.
    losses: Vec<TimeRange>,
    /// The losses of stored samples that the cluster has recorded.
    recorded: Losses,
}

impl Scenario {
    fn generate(random: &mut StdRng) -> Self {
        let queues = random.random_range(1..10);
        let mut losses = Vec::new();
        for start in [40, 150].map(|minute| minute * MINUTE) {
            let length = [0, 20_000, 3 * MINUTE, 70 * MINUTE][random.random_range(0..4)];
            // Only short losses affect a single queue, because a full queue blocks the other queues.
            let queue = random.random_range(0..queues);
            let queue = (length < CONTEXT_MS && random.random_bool(0.5)).then_some(queue);
            losses.push((TimeRange::new(start, start + length), queue));
        }
        let lags: Vec<i64> = (0..queues).map(|_| random.random_range(0..2 * MINUTE)).collect();
        let (mut series, mut lost) = (Vec::new(), Vec::new());
        for queue in (0..queues).cycle().take(20) {
            let mut interval = [5_000, 15_000, 30_000, MINUTE][random.random_range(0..4)];
            let (mut one, mut run) = (Series::default(), Vec::new());
            let mut time = random.random_range(0..interval);
            while time < END_MS {
                let is_lost = |(period, only): &(TimeRange, Option<usize>)| {
                    period.contains(time) && only.is_none_or(|only| only == queue)
                };
                if losses.iter().any(is_lost) {
                    run.push(time);
                } else {
                    one.floats.push(time + random.random_range(0..20), 1.0, 0);
                    lost.extend(
                        Some(std::mem::take(&mut run))
                            .filter(|run| run.len() > 1)
                            .into_iter()
                            .flatten(),
                    );
                }
                // These events lose nothing: a failover, a new interval and a target that leaves briefly.
                match (time / MINUTE, time % MINUTE < interval) {
                    (20, true) => time += random.random_range(0..interval),
                    (250, true) => interval = [15_000, MINUTE][random.random_range(0..2)],
                    (270, true) => {
                        one.floats.push(time + interval, stale_nan(), 0);
                        time += 5 * MINUTE;
                    }
                    _ => {}
                }
                time += interval;
            }
            series.push((one, lags[queue]));
        }
        let losses = losses.into_iter().map(|(period, _)| period).collect();
        Self { series, lost, losses, ..Self::default() }
    }

    /// Searches the samples in `range` that have arrived at `now`.
    fn search(&self, range: TimeRange, now: i64) -> Search {
        let mut search = Search::default();
        for (series, lag_ms) in &self.series {
            let floats = series
                .floats
                .clone()
                .filter_times(|time| range.contains(time) && time <= now - lag_ms);
            search.add(&Series { floats, ..Series::default() }, range.end, &[]);
        }
        search.add_losses(&self.recorded, range);
        search
    }

    /// Runs one round of checks, with the progress of the fastest queue.
    fn check(&self, list: &mut GapList, now: i64) {
        let sent = self.series.iter().filter_map(|(series, lag_ms)| {
            series.floats.times.iter().rfind(|time| **time <= now - lag_ms)
        });
        let sent_until_ms = sent.max().copied().unwrap_or(0);
        let replicas = [Replica {
            name: format!("pod-{}", now / (60 * MINUTE)),
            is_down: false,
            is_replaced: false,
            is_continuous: true,
            first_ms: 0,
            sent_until_ms,
        }];
        let range = list.search_range(&replicas, &self.recorded.periods, now).unwrap();
        if let Search { holes, resume_ms: Some(resume_ms), .. } = self.search(range, now) {
            list.record_search(&replicas, TimeRange::new(resume_ms, range.end), holes, now);
            list.record_losses(&self.recorded.periods, range.end);
        }
        for gap in [State::Suspected, State::Open]
            .into_iter()
            .flat_map(|state| list.due(state, now - 1, 4))
            .collect::<Vec<_>>()
        {
            let range =
                TimeRange::new(gap.range().start - CONTEXT_MS, gap.range().end + CONTEXT_MS);
            list.record_check(gap, Some(self.search(range, now).holes), now);
        }
    }
}

#[test]
fn every_loss_of_two_scrapes_is_reported_and_nothing_else() {
    for seed in 0..12 {
        let (scenario, mut list) =
            (Scenario::generate(&mut StdRng::seed_from_u64(seed)), GapList::default());
        for now in (5 * MINUTE..END_MS).step_by(2 * MINUTE as usize) {
            scenario.check(&mut list, now);
            // Another ruler takes over.
            list = serde_json::from_str(&serde_json::to_string(&list).unwrap()).unwrap();
            let gaps: Vec<_> =
                list.reported().map(|gap| TimeRange::new(gap.start_ms, gap.end_ms)).collect();
            for gap in &gaps {
                assert!(
                    scenario.losses.iter().any(|loss| !loss.is_empty() && loss.overlaps(gap)),
                    "seed {seed}: {gap:?}"
                );
            }
            let ended = scenario.losses.iter().filter(|loss| loss.end + 12 * MINUTE < now);
            for time in
                ended.flat_map(|loss| scenario.lost.iter().filter(|time| loss.contains(**time)))
            {
                assert!(gaps.iter().any(|gap| gap.contains(*time)), "seed {seed}: {time} at {now}");
            }
        }
    }
}

#[test]
fn gap_is_reported_once_its_backlog_stops_and_until_it_is_filled_dismissed_or_old() {
    // The minutes from `first` to 30 are missing.
    let with_hole = |first: i64| {
        let mut series = Series::default();
        (0..60)
            .filter(|at| !(first..30).contains(at))
            .for_each(|at| series.floats.push(at * MINUTE, 1.0, 0));
        Scenario { series: vec![(series, 0)], ..Scenario::default() }
    };
    let (mut list, mut now) = (GapList::default(), 35 * MINUTE);
    with_hole(20).check(&mut list, 15 * MINUTE);
    for (first, reported) in [(20, 0), (21, 0), (22, 0), (22, 1), (25, 1)] {
        now += 1_000;
        with_hole(first).check(&mut list, now);
        assert_eq!(list.reported().count(), reported, "from minute {first}");
    }
    let [mut filled, mut dismissed, mut old] = [list.clone(), list.clone(), list];
    with_hole(30).check(&mut filled, now + 1_000);
    assert!(dismissed.dismiss(TimeRange::ALL) && !dismissed.dismiss(TimeRange::ALL));
    (1..4).for_each(|second| with_hole(25).check(&mut dismissed, now + second * 1_000));
    let mut extended = dismissed.clone();
    // Another shard returns with a longer loss.
    let holes = with_hole(22).search(TimeRange::new(0, now), now).holes;
    extended.record_search(&[], TimeRange::new(0, now), holes, now);
    with_hole(22).check(&mut extended, now + 5_000);
    assert_eq!(extended.reported().count(), 1);
    old.expire(30 * MINUTE);
    assert_eq!([filled, dismissed, old].map(|list| list.repairable().gaps.len()), [0; 3]);
}

#[test]
fn period_that_a_restore_has_lost_is_a_gap_until_it_is_repaired() {
    for seed in 0..40 {
        let random = &mut StdRng::seed_from_u64(seed);
        let mut minute = |range: std::ops::Range<i64>| random.random_range(range) * MINUTE;
        // The stored samples end before the last search, and the sender returns after the restore.
        let (end_ms, searched_ms) = (minute(30..90), minute(100..130));
        let (restored_ms, returned_ms) = (minute(130..160), minute(160..220));
        let recorded_start = [end_ms, end_ms - minute(0..25), i64::MIN][seed as usize % 3];
        // The target stays, is replaced in the lost period, or belongs to a sender that starts in it.
        let change_ms = end_ms + minute(1..8);
        let (lives, gap_start) = match random.random_range(0..3) {
            0 => (vec![(0, END_MS)], end_ms),
            1 => (vec![(0, change_ms), (change_ms, END_MS)], end_ms),
            _ => (vec![(change_ms, END_MS)], change_ms),
        };
        let scenario = |lost: std::ops::Range<i64>, periods: Vec<TimeRange>| {
            let series = lives.iter().map(|(first, last)| {
                let (mut series, times) = (Series::default(), (*first..*last).step_by(30_000));
                times.filter(|ms| !lost.contains(ms)).for_each(|ms| series.floats.push(ms, 1.0, 0));
                (series, 0)
            });
            let recorded = Losses { periods, first_write_ms: Some(lives[0].0) };
            Scenario { series: series.collect(), recorded, ..Scenario::default() }
        };
        let run = |scenario: Scenario, list: &mut GapList, times: std::ops::Range<i64>| {
            for now in times.step_by(MINUTE as usize) {
                scenario.check(list, now);
                *list = serde_json::from_str(&serde_json::to_string(&list).unwrap()).unwrap();
            }
            Vec::from_iter(list.reported().map(|gap| (gap.start_ms, gap.end_ms)))
        };
        let (list, losses) =
            (&mut GapList::default(), vec![TimeRange::new(recorded_start, restored_ms)]);
        assert_eq!(run(scenario(0..0, Vec::new()), list, 100 * MINUTE..searched_ms), []);
        let (restored, repaired_ms) =
            (scenario(end_ms + 1..returned_ms, losses.clone()), returned_ms + 5 * MINUTE);
        let gaps = run(restored, list, restored_ms..repaired_ms);
        assert_eq!(gaps, [(gap_start, returned_ms)], "seed {seed}");
        let gaps = run(scenario(0..0, losses.clone()), list, repaired_ms..END_MS);
        assert_eq!(gaps, [], "seed {seed}");
        let next = list.search_range(&[], &losses, END_MS);
        assert!(next.is_none() && list.repairable().checked_ms > repaired_ms, "seed {seed}");
    }
}
