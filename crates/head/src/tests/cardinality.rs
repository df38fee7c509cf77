//! Tests that cardinality statistics match the appended series, before and after a seal.

use varve_model::Labels;
use varve_wire::batch::{BatchSeries, SeriesId, WriteBatch};
use varve_wire::v1::{Cardinality, NamedCount};

use super::harness::{Fixture, MINUTE, T0, tenant};

fn batch(pairs: &[(&str, &str)], times: &[i64]) -> WriteBatch {
    let labels = Labels::from_pairs(pairs.iter().copied()).unwrap();
    let mut one = BatchSeries::new(SeriesId::New(labels));
    times.iter().for_each(|time| one.floats.push(*time, 1.0, 0));
    WriteBatch { tenant: tenant("t"), series: vec![one], metadata: Vec::new() }
}

#[tokio::test]
async fn cardinality_counts_series_by_metric_label_and_pair() {
    let fixture = Fixture::new(11).await;
    let id = tenant("t");
    assert_eq!(
        fixture.partition.cardinality(&id, 10, &Default::default()).unwrap(),
        Cardinality::default()
    );
    for i in 0..100 {
        let (name, pod) = (if i < 70 { "up" } else { "down" }, format!("pod-{i}"));
        let labels = [("__name__", name), ("job", "test"), ("pod", &*pod)];
        // All samples are after T0, which is a window boundary.
        fixture.append(batch(&labels, &[T0 + 1 + i, T0 + 1 + i + MINUTE])).await;
    }
    for sealed in [false, true] {
        if sealed {
            fixture.partition.seal().await.unwrap();
        }
        let all = fixture.partition.cardinality(&id, 2, &Default::default()).unwrap();
        let counts = |list: &[NamedCount]| {
            list.iter().map(|n| format!("{} {}", n.name, n.count)).collect::<Vec<_>>()
        };
        assert_eq!((all.series, all.label_pairs, all.chunks), (100, 103, 100));
        assert_eq!((all.min_time, all.max_time), (Some(T0 + 1), Some(T0 + 100 + MINUTE)));
        assert_eq!(counts(&all.series_by_metric), ["up 70", "down 30"]);
        assert_eq!(counts(&all.values_by_label), ["pod 100", "__name__ 2"]);
        assert_eq!(counts(&all.series_by_pair), ["job=test 100", "__name__=up 70"]);
        assert_eq!(all.memory_by_label[0].name, "pod");
    }
}
