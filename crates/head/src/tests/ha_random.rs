//! A property test of HA deduplication. Two servers scrape a counter with random intervals, phases,
//! clock skew, gaps and lag. Their samples arrive between seals, restarts, leader changes, shipping
//! and imports. The result must have every delivered scrape once, and no counter reset.

use std::collections::BTreeMap;
use std::sync::Arc;

use proptest::prelude::*;
use varve_block::EncodedSeries;
use varve_block::ha::{Point, fill_gaps};
use varve_block::merge::merge_chunks;
use varve_model::{Counts, FloatSamples, HistogramSamples, TimeRange};
use varve_wire::batch::{BatchSeries, SeriesId, WriteBatch};

use super::harness::{Fixture, HOUR, T0, push, series, tenant, value};
use super::random::block_on;
use super::replicas::replicas;
use crate::series::buffer::Value;
use crate::{AppendContext, AppendLimits};

/// Number of scrapes that the first server delivers first, from which the interval is known.
const WARM_UP: usize = 8;

#[derive(Clone, Debug)]
struct Pair {
    interval: i64,
    /// Delay of the second server's scrapes, in percent of the interval.
    phase_percent: i64,
    /// Offset of the second server's clock.
    skew: i64,
    is_histogram: bool,
    /// For each server, the numbers of consecutive scrapes that succeed and then fail.
    runs: [Vec<(i64, i64)>; 2],
}

#[derive(Clone, Debug)]
enum Event {
    /// A server sends its next `count` scrapes, after it repeats the last `resent` ones.
    Send {
        server: usize,
        count: usize,
        resent: usize,
    },
    Seal,
    Restart,
    Failover,
    /// All samples are shipped and released.
    Ship,
}

fn pairs() -> impl Strategy<Value = Pair> {
    let seconds = prop::sample::select(vec![1, 5, 15, 30, 60, 300, 900, 3600]);
    let runs = || prop::collection::vec((4..18_i64, prop_oneof![Just(1), 1..10_i64]), 1..5);
    let phase = prop_oneof![4 => 0..100_i64, 1 => Just(50)];
    (seconds, phase, -3000..=3000_i64, any::<bool>(), [runs(), runs()])
        .prop_map(|(seconds, phase_percent, skew, is_histogram, runs)| Pair {
            interval: seconds * 1000,
            phase_percent,
            skew,
            is_histogram,
            runs,
        })
        .prop_filter("clock skew must not put the servers on the same schedule", |pair| {
            // In imports and blocks, such servers look like a single server.
            let offset =
                (pair.interval * pair.phase_percent / 100 + pair.skew).rem_euclid(pair.interval);
            pair.skew.abs() < pair.interval * 4 / 5
                || offset.min(pair.interval - offset) > pair.interval / 10
        })
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let count = prop_oneof![3 => Just(1), 1 => 1..20_usize];
    let resent = prop_oneof![9 => Just(0), 1 => 1..5_usize];
    let send = (0..2_usize, count, resent).prop_map(|(server, count, resent)| Event::Send {
        server,
        count,
        resent,
    });
    let event = prop_oneof![
        16 => send,
        2 => Just(Event::Seal),
        1 => Just(Event::Restart),
        1 => Just(Event::Failover),
        1 => Just(Event::Ship),
    ];
    prop::collection::vec(event, 0..50)
}

impl Pair {
    /// Returns a server's successful scrapes. The counter's value is the true time of the scrape.
    fn scrapes(&self, server: usize) -> Vec<Point> {
        let (phase, skew) = match server {
            0 => (0, 0),
            _ => (self.interval * self.phase_percent / 100, self.skew),
        };
        let mut numbers: Vec<i64> = (0..WARM_UP as i64).collect();
        let mut next = WARM_UP as i64;
        for (up, down) in &self.runs[server] {
            numbers.extend(next..next + up);
            next += up + down;
        }
        let scrape = |number: i64| {
            let jitter = (number * 7919 + phase) % (self.interval / 100);
            let elapsed = HOUR + number * self.interval + phase + jitter;
            Point::float(T0 + elapsed + skew, elapsed as f64)
        };
        numbers.into_iter().map(scrape).collect()
    }

    fn batch(&self, scrapes: &[Point]) -> WriteBatch {
        let entry = |scrape: &Point| {
            let sample = match value(4) {
                Value::Histogram(mut histogram) if self.is_histogram => {
                    let (count, negative) = (scrape.value as u64, Vec::new());
                    let positive = vec![1, 2];
                    Arc::make_mut(&mut histogram).counts =
                        Counts::Int { count, zero: count - 3, positive, negative };
                    Value::Histogram(histogram)
                }
                _ => Value::Float(scrape.value),
            };
            let mut entry = BatchSeries::new(SeriesId::New(series("requests")));
            push(&mut entry, scrape.time, &sample, 0);
            entry
        };
        WriteBatch { series: scrapes.iter().map(entry).collect(), ..WriteBatch::new(tenant("t")) }
    }

    /// Checks that `stored` has each of the `delivered` scrapes once, and no counter reset.
    ///
    /// `guesses` is the number of new leaders that had no data from which to measure the interval.
    /// As the HA guide states, each may add one sample per server. None may lose a sample.
    fn check(&self, stored: &[Point], delivered: &[Point], guesses: usize) {
        let percent = |percent: i64| self.interval * percent / 100;
        for two in stored.windows(2) {
            assert!(two[0].value <= two[1].value, "false counter reset: {two:?}");
        }
        // If the servers are half an interval apart, both samples at the edge of a gap may be kept.
        let offset = (percent(self.phase_percent) + self.skew).rem_euclid(self.interval);
        let is_half = (percent(43)..=percent(57)).contains(&offset);
        let mut distinct: Vec<i64> = Vec::new();
        for Point { time, .. } in stored {
            let is_duplicate = match distinct[..] {
                [.., last] if time - last < percent(43) => true,
                [.., second_last, _] => !is_half && time - second_last < percent(140),
                _ => false,
            };
            distinct.extend((!is_duplicate).then_some(time));
        }
        assert!(stored.len() - distinct.len() <= 2 * guesses, "duplicates in {stored:?}");
        assert!(distinct.len() as i64 <= self.max_samples(delivered), "duplicates in {stored:?}");
        let tolerance = percent(58).max(self.skew.abs() + percent(2));
        let is_lost = |p: &&Point| stored.iter().all(|s| (s.time - p.time).abs() > tolerance);
        let lost: Vec<&Point> = delivered.iter().filter(is_lost).collect();
        assert!(lost.is_empty(), "lost {lost:?}, stored {stored:?}");
    }

    /// Returns the number of intervals that the scrapes span, plus one sample per gap of a server.
    fn max_samples(&self, delivered: &[Point]) -> i64 {
        let times = || delivered.iter().map(|scrape| scrape.time);
        let span = times().max().unwrap_or(0) - times().min().unwrap_or(0);
        span / self.interval + 2 + self.runs.iter().map(|runs| runs.len() as i64).sum::<i64>()
    }
}

/// Two replicas of a partition, and the blocks that they have shipped.
struct Cluster {
    leader: Fixture,
    follower: Fixture,
    blocks: Vec<EncodedSeries>,
}

impl Cluster {
    async fn send(&self, server: usize, batch: WriteBatch) {
        let context = AppendContext {
            ha_server: Some(server as u64 + 1),
            ha_pair: 1,
            shipped: &self.blocks,
            memory: None,
        };
        let limits =
            AppendLimits { out_of_order_window_ms: 1000 * HOUR, ..AppendLimits::default() };
        let outcome = self.leader.partition.append(batch.encode(), limits, context).await;
        let outcome = outcome.unwrap();
        assert!(outcome.refusals.is_empty(), "{:?}", outcome.refusals);
        assert_eq!(outcome.samples + outcome.histograms, batch.samples() as u64);
    }

    async fn elect_follower(&mut self) {
        std::mem::swap(&mut self.leader, &mut self.follower);
        self.leader.replica.as_ref().unwrap().start_term().await;
        self.leader.catch_up().await;
    }

    async fn ship(&mut self) {
        let (partition, tenant) = (&self.leader.partition, tenant("t"));
        for key in partition.uncut() {
            let cut = partition.cut(key.window_end, true).await.unwrap().unwrap();
            for one in partition.cut_series(&cut, &tenant).unwrap() {
                let one = one.unwrap();
                self.blocks.push(EncodedSeries::encode(one.labels, &one.floats, &one.histograms));
            }
            let versions = BTreeMap::from([(tenant.clone(), self.blocks.len() as u64)]);
            partition.shipped(&cut, versions).await.unwrap();
        }
        partition.release().await.unwrap();
    }

    /// Returns the samples that a query finds in the head and in `blocks`.
    fn samples(&self, blocks: &[EncodedSeries]) -> Vec<Point> {
        let head = self.leader.partition.select(&tenant("t"), &[], TimeRange::ALL);
        let all = head.into_iter().map(Result::unwrap).chain(blocks.iter().cloned());
        let chunks: Vec<_> = all.flat_map(|series| series.chunks).collect();
        let (floats, histograms): (FloatSamples, HistogramSamples) =
            merge_chunks(&chunks, TimeRange::ALL).unwrap();
        let floats = floats.times.iter().zip(&floats.values).map(|(t, v)| Point::float(*t, *v));
        let counts = histograms.times.iter().zip(&histograms.values);
        floats.chain(counts.map(|(time, h)| Point::histogram(*time, h))).collect()
    }
}

/// Runs the events. The servers then send their remaining scrapes, except that the data of the
/// server `imported` is imported instead.
async fn run(pair: Pair, events: Vec<Event>, imported: Option<usize>) {
    let [leader, follower] = replicas(1).await;
    let mut cluster = Cluster { leader, follower, blocks: Vec::new() };
    cluster.elect_follower().await;
    let (scrapes, mut sent) = ([pair.scrapes(0), pair.scrapes(1)], [0_usize; 2]);
    let send = |server, count| Event::Send { server, count, resent: 0 };
    let rest = (0..2).filter(|server| Some(*server) != imported).map(|server| send(server, 1000));
    let mut guesses = 0;
    for event in [send(0, WARM_UP)].into_iter().chain(events).chain(rest) {
        // Blocks are read only for samples up to five minutes after their window.
        if matches!(event, Event::Restart | Event::Failover) && pair.interval >= 300_000 {
            guesses += usize::from(cluster.samples(&[]).len() < 4);
        }
        match event {
            Event::Send { server, count, resent } => {
                let from = sent[server].saturating_sub(resent);
                sent[server] = scrapes[server].len().min(sent[server] + count);
                cluster.send(server, pair.batch(&scrapes[server][from..sent[server]])).await;
            }
            Event::Seal => cluster.leader.partition.seal().await.unwrap(),
            Event::Restart => {
                cluster.leader.partition.close().await;
                cluster.leader = cluster.leader.crash(varve_disk::Crash::Power).await;
            }
            Event::Failover => cluster.elect_follower().await,
            Event::Ship => cluster.ship().await,
        }
    }
    let mut stored = cluster.samples(&cluster.blocks);
    if let Some(server) = imported {
        let added = scrapes[server].iter().zip(fill_gaps(&stored, &scrapes[server]));
        stored.extend(added.filter(|(_, is_added)| *is_added).map(|(scrape, _)| *scrape));
        stored.sort_by_key(|point| point.time);
    }
    pair.check(&stored, &scrapes.concat(), guesses);
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 600, ..ProptestConfig::default() })]
    #[test]
    fn every_scrape_is_stored_once_without_counter_resets(
        pair in pairs(),
        events in events(),
        imported in prop::option::weighted(0.3, 0..2_usize),
    ) {
        block_on(run(pair, events, imported));
    }
}
