//! A property test with stale markers. The target of an HA pair fails repeatedly, while the replicas
//! lag, discard their backlogs and send them later, as `varve repair` does.

use proptest::prelude::*;

use super::*;

const INTERVAL: i64 = 5_000;
/// Number of scrapes that the first replica delivers first, from which the interval is known.
const WARM_UP: usize = 8;

#[derive(Clone, Debug)]
enum Event {
    /// A replica sends its next `count` samples.
    Send {
        replica: usize,
        count: usize,
    },
    /// A replica discards its next `count` samples.
    Discard {
        replica: usize,
        count: usize,
    },
    /// A replica sends the last `count` samples that it has sent or discarded.
    Repair {
        replica: usize,
        count: usize,
    },
    /// The last dropped marker is stored, because the other replica seems to have stopped.
    StoreDroppedMarker,
    Restart,
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let event = prop_oneof![
        10 => (0..2_usize).prop_map(|replica| Event::Send { replica, count: 1 }),
        3 => (0..2_usize, 2..8_usize).prop_map(|(replica, count)| Event::Send { replica, count }),
        2 => (0..2_usize, 1..6_usize).prop_map(|(replica, count)| Event::Discard { replica, count }),
        2 => (0..2_usize, 1..12_usize).prop_map(|(replica, count)| Event::Repair { replica, count }),
        1 => Just(Event::StoreDroppedMarker),
        1 => Just(Event::Restart),
    ];
    prop::collection::vec(event, 0..60)
}

/// Returns the samples of a replica. `periods` are the times for which the target is up and then down.
fn samples(phase: i64, periods: &[(i64, i64)]) -> Vec<Point> {
    let (mut samples, mut time, mut end) = (Vec::new(), phase, WARM_UP as i64 * INTERVAL);
    for (up, down) in periods {
        end += up;
        while time < end {
            samples.push(Point::float(time, 1.0));
            time += INTERVAL;
        }
        end += down;
        samples.extend((time < end).then(|| Point::float(time, stale_nan())));
        while time < end {
            time += INTERVAL;
        }
    }
    samples
}

/// One series in a partition's leader.
#[derive(Default)]
struct Series {
    dedup: HaDedup,
    stored: Vec<Point>,
    /// The replica of the newest stored sample.
    writer: u16,
    dropped_marker: Option<(u16, Point)>,
    /// The arrivals, in the notation of the other tests. `+` follows each stored sample.
    log: Vec<String>,
}

impl Series {
    fn write(&mut self, replica: usize, samples: &[Point]) {
        let replica = replica as u16 + 1;
        for sample in samples {
            let (name, seconds) = (char::from(b'@' + replica as u8), sample.time as f64 / 1e3);
            self.log.push(format!("{name}{seconds}{}", if sample.is_marker() { "x" } else { "" }));
            if self.dedup.accept(replica, *sample, &self.stored) {
                self.store(replica, *sample);
            } else if sample.is_marker() && self.dedup.marker_wait().is_some() {
                self.dropped_marker = Some((replica, *sample));
            }
        }
    }

    fn store(&mut self, replica: u16, sample: Point) {
        if let Err(at) = self.stored.binary_search_by_key(&sample.time, |point| point.time) {
            if at == self.stored.len() {
                self.writer = replica;
            }
            self.stored.insert(at, sample);
            self.log.push("+".to_owned());
        }
    }

    fn store_dropped_marker(&mut self) {
        let newest = self.dedup.newest();
        if let Some((replica, marker)) = self.dropped_marker.take_if(|(_, at)| at.time > newest) {
            self.dedup.end_series(marker.time);
            self.store(replica, marker);
        }
    }

    fn restart(&mut self) {
        self.log.push("||".to_owned());
        let newest = self.dedup.newest();
        let source = Source { replica: self.writer, newest, alone_after: newest };
        (self.dedup, self.dropped_marker) = (HaDedup::resume(&self.stored, Some(source)), None);
    }
}

fn check(phase: i64, periods: &[(i64, i64)], events: &[Event]) {
    let samples = [samples(0, periods), samples(phase, periods)];
    let (mut series, mut sent) = (Series::default(), [0, 0]);
    let warm_up = Event::Send { replica: 0, count: WARM_UP };
    for event in [&warm_up].into_iter().chain(events) {
        match *event {
            Event::Send { replica, count } | Event::Discard { replica, count } => {
                let next = sent[replica]..samples[replica].len().min(sent[replica] + count);
                sent[replica] = next.end;
                if matches!(event, Event::Send { .. }) {
                    series.write(replica, &samples[replica][next]);
                }
            }
            Event::Repair { replica, count } => {
                let earlier = sent[replica].saturating_sub(count)..sent[replica];
                series.write(replica, &samples[replica][earlier]);
            }
            Event::StoreDroppedMarker => series.store_dropped_marker(),
            Event::Restart => series.restart(),
        }
    }
    (0..2).for_each(|replica| series.write(replica, &samples[replica]));

    let scrapes = |points: &[Point]| -> Vec<i64> {
        points.iter().filter(|point| !point.is_marker()).map(|point| point.time).collect()
    };
    let stored = scrapes(&series.stored);
    let duplicate = stored.windows(2).find(|two| two[1] - two[0] < INTERVAL * 43 / 100);
    assert!(duplicate.is_none(), "{duplicate:?} are duplicates: {}", series.log.join(" "));
    let is_lost = |time: &i64| stored.iter().all(|other| (other - time).abs() > INTERVAL);
    let lost = scrapes(&samples.concat()).into_iter().find(is_lost);
    assert!(lost.is_none(), "{lost:?} is missing: {}", series.log.join(" "));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(varve_testkit::cases(10_000, 200_000) as u32))]
    #[test]
    fn every_scrape_is_stored_once_around_stale_markers(
        phase in (1..50_i64).prop_map(|tenths| tenths * 100),
        periods in prop::collection::vec((5_000..50_000_i64, 1_000..15_000_i64), 1..6),
        events in events(),
    ) {
        check(phase, &periods, &events);
    }
}
