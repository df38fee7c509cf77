//! Tests that a dropped stale marker outlives its leader. It must be stored once the other server has
//! stopped, and never while that server scrapes the series.

use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use proptest::prelude::*;
use varve_block::EncodedSeries;
use varve_disk::Crash;
use varve_model::format::DURABLE_MARKERS;
use varve_model::{HashRange, TimeRange, stale_nan};
use varve_runtime::memory::MemoryPool;
use varve_wire::batch::WriteBatch;

use super::harness::{Fixture, T0, config, floats, series, show, tenant};
use super::random::block_on;
use super::replicas::replicas;
use crate::series::buffer::Value;
use crate::{AppendContext, AppendLimits, HeadConfig, Result, ShippedQuery, ShippedSamples};

const A: u64 = 0xa;
const B: u64 = 0xb;
/// Two scrape intervals.
const PERIOD: Duration = Duration::from_secs(30);
/// Number of periods within which a new leader must store the marker of a stopped server.
const MAX_WAIT_PERIODS: usize = 4;

/// The samples of the heads from which a partition has moved.
#[derive(Default)]
struct EarlierHeads(Vec<EncodedSeries>);

impl ShippedSamples for EarlierHeads {
    fn earlier_heads_until(&self) -> i64 {
        if self.0.is_empty() { i64::MIN } else { i64::MAX }
    }

    fn read(&self, query: ShippedQuery) -> BoxFuture<'_, Result<Vec<EncodedSeries>>> {
        let found = self.0.iter().filter(|s| query.series.contains(&s.labels));
        ready(Ok(found.cloned().collect())).boxed()
    }
}

fn scrape(seconds: i64) -> WriteBatch {
    floats("up", &[(T0 + seconds * 1000, seconds as f64)])
}

fn marker(seconds: i64) -> WriteBatch {
    floats("up", &[(T0 + seconds * 1000, stale_nan())])
}

fn unrelated_scrape() -> WriteBatch {
    floats("unrelated", &[(T0 + 100_000, 1.0)])
}

async fn send(head: &Fixture, earlier: &EarlierHeads, server: u64, batch: &WriteBatch, bits: u32) {
    let context =
        AppendContext { ha_server: Some(server), ha_pair: 1, shipped: earlier, memory: None };
    let limits = AppendLimits { range_bits: bits, ..AppendLimits::default() };
    let outcome = head.partition.append(batch.encode(), limits, context).await.unwrap();
    assert_eq!(outcome.samples, 1);
}

/// Sends scrapes of both servers. The newest stored sample is from server A, at 45 seconds.
async fn warm_up(head: &Fixture) {
    for seconds in [0, 15, 30, 45] {
        for (server, seconds) in [(A, seconds), (B, seconds + 5)] {
            send(head, &EarlierHeads::default(), server, &scrape(seconds), 0).await;
        }
    }
}

fn has_marker(head: &Fixture) -> bool {
    let stale = show(&Value::Float(stale_nan()));
    head.all(&tenant("t")).values().flat_map(|all| all.values()).any(|(value, _)| *value == stale)
}

/// Two replicas of a partition, and the leaders of its former groups, newest first.
struct Cluster {
    leader: Fixture,
    follower: Fixture,
    former: Vec<Fixture>,
    earlier: EarlierHeads,
}

impl Cluster {
    async fn new() -> Self {
        let [leader, follower] = replicas(1).await;
        warm_up(&leader).await;
        Self { leader, follower, former: Vec::new(), earlier: EarlierHeads::default() }
    }

    async fn send(&self, server: u64, batch: &WriteBatch) {
        send(&self.leader, &self.earlier, server, batch, 0).await;
    }

    /// Lets a period pass, in which `servers` send another series.
    async fn pass_period(&self, servers: &[u64]) {
        self.leader.clock.advance(PERIOD);
        for server in servers {
            self.send(*server, &unrelated_scrape()).await;
        }
        self.leader.partition.store_dropped_markers().await.unwrap();
        self.follower.catch_up().await;
        self.follower.partition.expire_dropped_markers();
    }

    fn hand_over(&self, to: &Fixture) {
        for head in &self.former {
            head.hand_over(to, HashRange::ALL);
        }
    }

    async fn disrupt(mut self, disruption: Disruption) -> Self {
        match disruption {
            Disruption::Seal => self.leader.partition.seal().await.unwrap(),
            Disruption::Restart => {
                self.leader.partition.close().await;
                self.leader = self.leader.crash(Crash::Power).await;
                self.hand_over(&self.leader);
            }
            Disruption::Failover => {
                std::mem::swap(&mut self.leader, &mut self.follower);
                self.leader.replica.as_ref().unwrap().start_term().await;
                self.leader.catch_up().await;
            }
            Disruption::Move => {
                let samples = self.leader.partition.select(&tenant("t"), &[], TimeRange::ALL);
                self.earlier.0.extend(samples.into_iter().map(Result::unwrap));
                let [leader, follower] = replicas(1).await;
                self.former.insert(0, std::mem::replace(&mut self.leader, leader));
                self.follower = follower;
                self.hand_over(&self.leader);
                self.hand_over(&self.follower);
            }
        }
        self
    }

    fn has_marker(&self) -> bool {
        self.former.iter().chain([&self.leader]).any(has_marker)
    }
}

#[derive(Clone, Copy, Debug)]
enum Disruption {
    Seal,
    Restart,
    Failover,
    Move,
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Disrupt(Disruption),
    /// The sender repeats its marker.
    Retry,
    Period,
}

/// The behavior of the other server, after it has lagged for some time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Other {
    KeepsLagging,
    Stops,
    EndsSeries,
    ContinuesAndStops,
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    use Disruption::{Failover, Move, Restart, Seal};
    let disruptions = [Seal, Restart, Failover, Move].map(Event::Disrupt);
    let all = [&disruptions[..], &[Event::Retry, Event::Period]].concat();
    prop::collection::vec(prop::sample::select(all), 0..5)
}

/// Drops a marker of `sender`, and runs `events` before and after the other server acts.
async fn run(sender: u64, behavior: Other, events: [Vec<Event>; 2]) {
    let (mut cluster, other) = (Cluster::new().await, A + B - sender);
    let phase = |server| if server == A { 0 } else { 5 };
    let dropped = marker(60 + phase(sender));
    cluster.send(sender, &dropped).await;
    let (mut running, mut has_ended) = (vec![sender, other], false);
    for (has_acted, events) in [false, true].into_iter().zip(events) {
        if has_acted {
            match behavior {
                Other::EndsSeries => cluster.send(other, &marker(60 + phase(other))).await,
                Other::ContinuesAndStops => cluster.send(other, &scrape(75 + phase(other))).await,
                Other::KeepsLagging | Other::Stops => {}
            }
            if matches!(behavior, Other::Stops | Other::ContinuesAndStops) {
                running.pop();
            }
            has_ended = matches!(behavior, Other::Stops | Other::EndsSeries);
        }
        for event in events {
            match event {
                Event::Disrupt(disruption) => cluster = cluster.disrupt(disruption).await,
                // A marker before a newer sample is a late sample, which may fill a gap.
                Event::Retry if has_acted && behavior == Other::ContinuesAndStops => {}
                Event::Retry => cluster.send(sender, &dropped).await,
                Event::Period => cluster.pass_period(&running).await,
            }
        }
        assert!(has_ended || !cluster.has_marker(), "a false marker was stored");
    }
    for _ in 0..MAX_WAIT_PERIODS {
        cluster.pass_period(&running).await;
    }
    assert_eq!(cluster.has_marker(), has_ended);
}

proptest! {
    #[test]
    fn marker_is_stored_exactly_if_the_other_server_stops_or_ends_the_series(
        sender in prop::sample::select(vec![A, B]),
        behavior in prop::sample::select(
            vec![Other::KeepsLagging, Other::Stops, Other::EndsSeries, Other::ContinuesAndStops]
        ),
        events in [events(), events()],
    ) {
        block_on(run(sender, behavior, events));
    }
}

#[tokio::test]
async fn new_leader_knows_whether_a_lagging_server_has_resumed_after_its_own_marker() {
    for has_resumed in [false, true] {
        let cluster = Cluster::new().await;
        cluster.send(A, &marker(60)).await;
        cluster.send(B, &marker(35)).await;
        if has_resumed {
            cluster.send(B, &scrape(50)).await;
        }
        let cluster = cluster.disrupt(Disruption::Failover).await;
        for _ in 0..MAX_WAIT_PERIODS {
            cluster.pass_period(&[A, B]).await;
        }
        assert_eq!(cluster.has_marker(), !has_resumed);
    }
}

#[tokio::test]
async fn silent_periods_of_different_terms_do_not_add_up() {
    let mut cluster = Cluster::new().await;
    cluster.send(A, &marker(60)).await;
    for _ in 0..3 {
        cluster.pass_period(&[A]).await;
        cluster = cluster.disrupt(Disruption::Failover).await;
        cluster.send(B, &unrelated_scrape()).await;
        cluster = cluster.disrupt(Disruption::Failover).await;
    }
    assert!(!cluster.has_marker());
}

#[tokio::test]
async fn earlier_head_stores_only_the_markers_of_series_that_a_split_has_not_moved() {
    let range_of = |name: &str| HashRange::of(series(name).hash64(), 1);
    for has_moved in [false, true] {
        let (head, none) = (Fixture::new(1).await, EarlierHeads::default());
        warm_up(&head).await;
        send(&head, &none, A, &marker(60), 0).await;
        let mut names = (0..100).map(|n| format!("m{n}"));
        let name = names.find(|name| (range_of(name) != range_of("up")) == has_moved).unwrap();
        for _ in 0..MAX_WAIT_PERIODS {
            head.clock.advance(PERIOD);
            send(&head, &none, A, &floats(&name, &[(T0, 1.0)]), 1).await;
            head.partition.store_dropped_markers().await.unwrap();
        }
        assert_eq!(has_marker(&head), !has_moved);
    }
}

#[tokio::test]
async fn follower_frees_a_marker_that_is_never_due() {
    let cluster = Cluster::new().await;
    cluster.send(A, &marker(60)).await;
    let count = || cluster.follower.partition.moved_markers(&tenant("t"), HashRange::ALL).count();
    for _ in 0..21 {
        cluster.follower.catch_up().await;
        assert_eq!(count(), 1);
        cluster.pass_period(&[A, B]).await;
    }
    assert_eq!(count(), 0);
}

#[tokio::test]
async fn waiting_markers_stay_within_their_memory() {
    let pool = MemoryPool::new(1 << 20);
    let config = HeadConfig { marker_memory: pool.clone(), ..config() };
    let (mut head, none) = (Fixture::with_config(1, config).await, EarlierHeads::default());
    warm_up(&head).await;

    let all_memory = pool.reserve(pool.free()).unwrap();
    send(&head, &none, A, &marker(60), 0).await;
    assert_eq!(head.partition.moved_markers(&tenant("t"), HashRange::ALL).count(), 0);
    drop(all_memory);

    send(&head, &none, A, &marker(60), 0).await;
    let reserved = pool.used();
    assert!(reserved > 0);
    head.partition.seal().await.unwrap();
    head.partition.close().await;
    head = head.crash(Crash::Power).await;
    assert_eq!(pool.used(), reserved);

    send(&head, &none, B, &scrape(65), 0).await;
    for _ in 0..2 {
        head.partition.store_dropped_markers().await.unwrap();
        head.clock.advance(PERIOD);
    }
    assert_eq!(pool.used(), 0);
}

/// Release 0.2.0 could not read such entries and seals.
#[tokio::test]
async fn marker_is_neither_logged_nor_sealed_in_the_previous_format() {
    let config = HeadConfig { cluster_format: || DURABLE_MARKERS - 1, ..HeadConfig::default() };
    let (head, none) = (Fixture::with_config(1, config).await, EarlierHeads::default());
    warm_up(&head).await;
    let applied = head.partition.applied();
    send(&head, &none, A, &marker(60), 0).await;
    assert_eq!(head.partition.applied(), applied);
    head.partition.seal().await.unwrap();
    let head = head.crash(Crash::Power).await;
    for _ in 0..MAX_WAIT_PERIODS {
        head.clock.advance(PERIOD);
        send(&head, &none, A, &scrape(0), 0).await;
        head.partition.store_dropped_markers().await.unwrap();
    }
    assert!(!has_marker(&head));
}
