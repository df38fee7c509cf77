//! Tests for merging chunks. They compare the result with a simple reference implementation and
//! check the counter reset hints.

use std::collections::BTreeMap;

use proptest::prelude::*;
use varve_model::{Counts, ResetHint, Span};

use super::*;
use crate::chunk::FloatStream;

fn histogram(count: u64, hint: ResetHint) -> Arc<Histogram> {
    Arc::new(Histogram {
        schema: 0,
        zero_threshold: 0.0,
        sum: count as f64,
        reset_hint: hint,
        positive_spans: vec![Span { offset: 0, length: 1 }],
        negative_spans: Vec::new(),
        custom_bounds: Vec::new(),
        counts: Counts::Int { count, zero: 0, positive: vec![count], negative: Vec::new() },
    })
}

fn float_chunk(samples: &[(i64, f64)]) -> EncodedChunk {
    let mut column = FloatSamples::default();
    for (t, v) in samples {
        column.push(*t, *v, t % 3);
    }
    EncodedChunk::from_floats(&column).expect("not empty")
}

fn histogram_chunk(samples: &[(i64, u64)]) -> EncodedChunk {
    let mut column = HistogramSamples::default();
    for (t, count) in samples {
        column.push(*t, histogram(*count, ResetHint::Unknown), 0);
    }
    EncodedChunk::from_histograms(&column).expect("not empty")
}

/// The description of a generated chunk: whether it holds histograms, its timestamps, and the value
/// of all its samples.
type ChunkSpec = (bool, std::collections::BTreeSet<i64>, u64);

fn encode((is_histogram, times, value): &ChunkSpec) -> EncodedChunk {
    if *is_histogram {
        histogram_chunk(&times.iter().map(|t| (*t, *value)).collect::<Vec<_>>())
    } else {
        float_chunk(&times.iter().map(|t| (*t, *value as f64)).collect::<Vec<_>>())
    }
}

proptest! {
    #[test]
    fn greatest_sample_wins_on_equal_timestamps(
        raw in proptest::collection::vec(
            (any::<bool>(), proptest::collection::btree_set(0i64..40, 1..20), 0u64..4),
            0..6),
        start in -5i64..40, len in 0i64..50,
    ) {
        let chunks: Vec<EncodedChunk> = raw.iter().map(encode).collect();
        let range = TimeRange::new(start, start + len);
        // Maps each timestamp to (is histogram, value).
        let mut expected: BTreeMap<i64, (bool, u64)> = BTreeMap::new();
        for (is_histogram, times, value) in &raw {
            for t in times.iter().filter(|t| range.contains(**t)) {
                let entry = expected.entry(*t).or_default();
                *entry = (*entry).max((*is_histogram, *value));
            }
        }
        let (floats, histograms) = merge_chunks(&chunks, range).expect("merge");
        let mut actual: BTreeMap<i64, (bool, u64)> = BTreeMap::new();
        for (i, (t, v)) in floats.times.iter().zip(&floats.values).enumerate() {
            prop_assert!(actual.insert(*t, (false, *v as u64)).is_none());
            prop_assert_eq!(floats.start(i), t % 3);
        }
        for (t, h) in histograms.times.iter().zip(&histograms.values) {
            let value = (true, h.count() as u64);
            prop_assert!(actual.insert(*t, value).is_none(), "both kinds at {}", t);
        }
        prop_assert_eq!(actual, expected);
        prop_assert!(floats.times.is_sorted() && histograms.times.is_sorted());
    }
}

proptest! {
    #[test]
    fn consecutive_chunks_are_concatenated(
        steps in proptest::collection::vec(1i64..4, 1..60),
        lens in proptest::collection::vec(1usize..20, 60),
        backward in any::<bool>(),
        start in -5i64..100, len in 0i64..150,
    ) {
        let mut all = FloatSamples::default();
        for (i, step) in steps.iter().enumerate() {
            all.push(all.times.last().unwrap_or(&0) + step, i as f64, 0);
        }
        let (mut chunks, mut from) = (Vec::new(), 0);
        for len in lens {
            let to = all.len().min(from + len);
            let (times, values) = (all.times[from..to].to_vec(), all.values[from..to].to_vec());
            let part = FloatSamples { times, values, starts: Vec::new() };
            chunks.extend(match from % 2 {
                0 => EncodedChunk::from_floats(&part),
                _ => FloatStream::from_columns(&part).view().map(ChunkRef::to_chunk),
            });
            from = to;
        }
        if backward {
            chunks.reverse();
        }
        let range = TimeRange::new(start, start + len);
        let mut expected = FloatSamples::default();
        for (t, v) in all.times.iter().zip(&all.values).filter(|(t, _)| range.contains(**t)) {
            expected.push(*t, *v, 0);
        }
        let (floats, histograms) = merge_chunks(&chunks, range).expect("merge");
        prop_assert_eq!(floats, expected);
        prop_assert!(histograms.is_empty());
    }
}

proptest! {
    #[test]
    fn in_memory_chunks_merge_like_their_stored_form(
        raw in proptest::collection::vec(
            (proptest::collection::btree_set(0i64..40, 1..20), any::<f64>(), 0i64..2),
            0..6),
        start in -5i64..40, len in 0i64..50,
    ) {
        let streams: Vec<EncodedChunk> = raw
            .iter()
            .filter_map(|(times, value, first)| {
                let mut stream = FloatStream::default();
                times.iter().for_each(|t| stream.push(*t, *value + *t as f64, *first));
                let mut columns = FloatSamples::default();
                stream.decode_into(&mut columns);
                stream.view().map(ChunkRef::to_chunk).or_else(|| EncodedChunk::from_floats(&columns))
            })
            .collect();
        let stored: Vec<EncodedChunk> =
            streams.iter().cloned().map(EncodedChunk::into_stored).collect();
        prop_assert!(stored.iter().all(|chunk| chunk.kind == ChunkKind::Float));
        let range = TimeRange::new(start, start + len);
        let merged = |chunks: &[EncodedChunk]| {
            let (floats, _) = merge_chunks(chunks, range).expect("merge");
            let bits: Vec<u64> = floats.values.iter().map(|v| v.to_bits()).collect();
            (floats.times, bits, floats.starts)
        };
        prop_assert_eq!(merged(&streams), merged(&stored));
    }
}

/// One `Merger` is reused for many chunks, each of which uses part of a longer timestamp sequence.
/// Its cache must not change the decoded timestamps.
#[test]
fn reused_merger_returns_correct_timestamps() {
    let chunk = |shift: i64, part: (usize, usize)| {
        let times: Vec<i64> = (0..40).map(|i| shift + i * 10 + i * shift % 7).collect();
        let column = |times: &[i64]| FloatSamples {
            times: times.to_vec(),
            values: times.iter().map(|t| *t as f64).collect(),
            starts: Vec::new(),
        };
        let whole = EncodedChunk::from_floats(&column(&times)).expect("not empty");
        let expected_samples = column(&times[part.0..part.1]);
        let chunk = EncodedChunk::from_floats(&expected_samples).expect("not empty");
        (EncodedChunk { times: whole.times, ..chunk }, expected_samples)
    };
    let mut merger = Merger::default();
    for round in 0..500_usize {
        let shift = (round * round % 70) as i64;
        let (chunk, expected_samples) = chunk(shift, (round % 5, 40 - round % 3));
        let (floats, _) = merger.merge([&chunk], TimeRange::ALL).expect("merge");
        assert_eq!(floats, expected_samples, "round {round}");
    }
    let (good, _) = chunk(1, (0, 40));
    let bad = EncodedChunk { count: 39, ..good };
    for _ in 0..3 {
        assert!(merger.merge([&bad], TimeRange::ALL).is_err());
    }
}

#[test]
fn merge_keeps_all_samples_if_chunk_time_bounds_are_wrong() {
    let column = |times: &[i64], value: f64| {
        let (times, values) = (times.to_vec(), vec![value; times.len()]);
        FloatSamples { times, values, starts: Vec::new() }
    };
    let first = EncodedChunk::from_floats(&column(&[1, 2, 5], 1.0)).expect("not empty");
    let mut second = EncodedChunk::from_floats(&column(&[2, 3, 9], 2.0)).expect("not empty");
    second.min_time = 6;
    let (floats, _) = merge_chunks(&[first, second], TimeRange::ALL).expect("merge");
    assert_eq!(floats.times, [1, 2, 3, 5, 9]);
    assert_eq!(floats.values, [1.0, 2.0, 2.0, 1.0, 2.0]);
}

#[test]
fn reset_hints_are_recomputed_across_chunk_boundaries() {
    use ResetHint::{NotCounterReset, Unknown};
    let check = |chunks: &[EncodedChunk], start: i64, expected: &[ResetHint]| {
        let range = TimeRange::new(start, 100);
        let (_, histograms) = merge_chunks(chunks, range).expect("merge");
        let hints: Vec<ResetHint> = histograms.values.iter().map(|h| h.reset_hint).collect();
        assert_eq!(hints, expected);
    };
    let steady = histogram_chunk(&[(1, 1), (2, 2), (3, 3), (4, 4)]);
    check(
        std::slice::from_ref(&steady),
        0,
        &[Unknown, NotCounterReset, NotCounterReset, NotCounterReset],
    );
    // The first sample in the range keeps its hint, although its predecessor is outside the range.
    check(std::slice::from_ref(&steady), 2, &[NotCounterReset, NotCounterReset]);
    // A float from another chunk lies between two histograms, so the second histogram's hint
    // becomes `Unknown`.
    let gaps = histogram_chunk(&[(1, 1), (2, 2), (4, 4)]);
    let other = float_chunk(&[(3, 0.0)]);
    check(&[gaps.clone(), other], 0, &[Unknown, NotCounterReset, Unknown]);
    let around = float_chunk(&[(3, 0.0), (5, 0.0)]);
    check(&[gaps, around], 3, &[Unknown]);
    // If two samples have the same timestamp, hints are derived from the sample that is kept.
    let loser = histogram_chunk(&[(3, 2), (5, 1)]);
    let expected = [Unknown, NotCounterReset, NotCounterReset, NotCounterReset, Unknown];
    check(&[steady.clone(), loser.clone()], 0, &expected);
    check(&[loser, steady.clone()], 3, &[NotCounterReset, Unknown]);
    let reset = histogram_chunk(&[(5, 3), (6, 4)]);
    check(&[steady.clone(), reset.clone()], 3, &[NotCounterReset, Unknown, NotCounterReset]);
    // If the range starts where a chunk ends, the first histogram in the range is still compared
    // with that chunk's last sample. Without that chunk in the input, the hint is `Unknown`.
    let next = histogram_chunk(&[(5, 5)]);
    check(&[steady.clone(), next.clone()], 4, &[NotCounterReset]);
    check(&[steady.clone(), reset], 4, &[Unknown, NotCounterReset]);
    check(std::slice::from_ref(&next), 4, &[Unknown]);
    // If several chunks end at the start of the range, the greatest of their last samples is used.
    let greater = histogram_chunk(&[(4, 9)]);
    check(&[greater, steady, next], 4, &[Unknown]);
}

#[test]
fn chunk_decodes_only_its_own_range_of_shared_timestamps() {
    let times: Vec<i64> = (1..=9).collect();
    let mut shared = Vec::new();
    chunk::encode_times(&times, &mut shared);
    for histograms in [false, true] {
        for (from, to) in [(1, 9), (1, 4), (6, 9), (3, 7), (5, 5)] {
            let own: Vec<(i64, f64)> = (from..=to).map(|t| (t, t as f64)).collect();
            let mut chunk = float_chunk(&own);
            chunk.times = shared.clone().into();
            let mut chunks = vec![chunk];
            if histograms {
                chunks.push(histogram_chunk(&[(20, 1)]));
            }
            for range in [TimeRange::ALL, TimeRange::new(3, 6)] {
                let (floats, _) = merge_chunks(&chunks, range).expect("merge");
                let expected: Vec<(i64, f64)> =
                    own.iter().copied().filter(|(t, _)| range.contains(*t)).collect();
                let actual: Vec<(i64, f64)> =
                    floats.times.iter().copied().zip(floats.values.iter().copied()).collect();
                assert_eq!(actual, expected, "{from} to {to} in {range:?}");
            }
        }
    }
}

#[test]
fn inconsistent_columns_are_reported_as_corrupt() {
    let good = float_chunk(&[(1, 1.0), (2, 2.0)]);
    let check = |change: &dyn Fn(&mut EncodedChunk), expected: &str| {
        let mut chunk = good.clone();
        change(&mut chunk);
        let error = merge_chunks(&[chunk], TimeRange::ALL).expect_err("corrupt");
        assert_eq!(error.kind(), varve_model::ErrorKind::Corrupt);
        assert!(error.to_string().contains(expected), "{error}");
    };
    check(&|c| c.count = 3, "2 times for 3 samples");
    check(&|c| c.count = 1, "2 times for 1 samples");
    check(&|c| (c.count, c.max_time) = (1, 0), "0 times for 1 samples");
    let three = float_chunk(&[(1, 1.0), (2, 2.0), (3, 3.0)]);
    check(&|c| c.values = three.values.clone(), "3 values for 2 samples");
    check(&|c| c.times = bytes::Bytes::new(), "chunk");
    let mut backward = Vec::new();
    chunk::encode_times(&[2, 1], &mut backward);
    check(
        &|c| c.times = backward.clone().into(),
        "timestamps are not strictly increasing: 1 follows 2",
    );
}
