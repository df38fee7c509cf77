//! Generates the remote write requests of the synthetic cluster, as one sequence (`Feed`) per
//! connection.
//!
//! Pods are grouped into batches, which are assigned to connections round-robin. Each batch
//! produces one request per scrape from a template. When pods are replaced, the batch sends an
//! extra request with their stale markers and rebuilds its template.

use std::collections::VecDeque;
use std::io;

use super::feed::{Feed, Request};
use super::kube::{ClusterSpec, POD_SERIES, Pod};
use super::native_histogram::NativeHistogram;
use super::protobuf::{self, TIME_BYTES};
use super::template::{Builder, Template};

/// The bits of Prometheus' stale marker, a special NaN that marks the end of a series.
pub const STALE: u64 = 0x7FF0_0000_0000_0002;

/// The amount of synthetic load, and how it is split into requests and connections.
#[derive(Clone, Debug)]
pub struct LoadPlan {
    /// The cluster to simulate.
    pub spec: ClusterSpec,
    /// Number of scrapes per pod.
    pub scrapes: u64,
    /// Maximum number of samples per request.
    pub request_samples: usize,
    /// Number of connections.
    pub connections: usize,
    /// Number of additional native histogram series, as a fraction of the float series.
    pub native: f64,
}

impl LoadPlan {
    /// Groups the pod numbers by request, and returns the groups of one connection.
    pub fn batches<'a>(&self, numbers: &'a [u32], connection: usize) -> Vec<&'a [u32]> {
        let pods = (self.request_samples / POD_SERIES).max(1);
        numbers.chunks(pods).skip(connection).step_by(self.connections).collect()
    }
}

/// Builds the feeds of `plan`, followed by the feeds of the other server of its HA pair. That server
/// is replica `b`, and scrapes a third of an interval later.
pub fn ha_pair_feeds(plan: &LoadPlan) -> Vec<Box<dyn Feed>> {
    let mut other = plan.clone();
    other.spec.replica = Some("b");
    other.spec.start_ms += plan.spec.interval_ms / 3;
    [plan, &other].into_iter().flat_map(feeds).collect()
}

/// Builds one feed per connection.
pub fn feeds(plan: &LoadPlan) -> Vec<Box<dyn Feed>> {
    let numbers: Vec<u32> = (0..plan.spec.pods).collect();
    // Build the feeds in parallel, because compressing the request templates for a million series
    // takes several seconds.
    std::thread::scope(|scope| {
        let spawn_builder = |connection: usize| {
            let assigned = plan.batches(&numbers, connection);
            scope.spawn(move || ClusterFeed::new(plan, &assigned))
        };
        let handles: Vec<_> = (0..plan.connections).map(spawn_builder).collect();
        let joined = handles.into_iter().filter_map(|thread| thread.join().ok());
        joined.map(|feed| Box::new(feed) as Box<dyn Feed>).collect()
    })
}

struct Batch {
    pods: Vec<Pod>,
    native: Vec<NativeHistogram>,
    template: Template,
}

struct ClusterFeed {
    plan: LoadPlan,
    batches: Vec<Batch>,
    builder: Builder,
    encoder: snap::raw::Encoder,
    /// The scrape number and batch index of the next request.
    position: (u64, usize),
    /// Requests with stale markers or native histograms that must be sent before the next batch,
    /// with their sample counts.
    extra: VecDeque<(Vec<u8>, u64)>,
    /// The body of the most recently returned extra request.
    extra_body: Vec<u8>,
    newest_ms: i64,
    times: Vec<[u8; TIME_BYTES]>,
    /// Whether the next batch has been prepared.
    prepared: bool,
}

impl ClusterFeed {
    fn new(plan: &LoadPlan, batches: &[&[u32]]) -> Self {
        let mut builder = Builder::default();
        let build_batch = |numbers: &&[u32]| {
            let new_pod = |number: &u32| {
                builder.target();
                let generation = plan.spec.generation(*number, 0);
                Pod::new(&plan.spec, *number, generation, |labels| builder.push(labels))
            };
            let pods: Vec<Pod> = numbers.iter().map(new_pod).collect();
            let histograms_per_pod = plan.native * POD_SERIES as f64;
            let native = pods
                .iter()
                .flat_map(|pod| NativeHistogram::for_pod(pod, &plan.spec, histograms_per_pod))
                .collect();
            Batch { pods, native, template: builder.finish() }
        };
        let batches = batches.iter().map(build_batch).collect();
        Self {
            plan: plan.clone(),
            batches,
            builder,
            encoder: snap::raw::Encoder::new(),
            position: (0, 0),
            extra: VecDeque::new(),
            extra_body: Vec::new(),
            newest_ms: 0,
            times: Vec::new(),
            prepared: false,
        }
    }

    /// Advances the next batch to the current scrape and fills in its template.
    fn prepare(&mut self) -> io::Result<()> {
        let (scrape, index) = self.position;
        let spec = &self.plan.spec;
        let Some(batch) = self.batches.get_mut(index) else { return Ok(()) };
        self.times.clear();
        self.newest_ms = 0;
        let mut times = Vec::with_capacity(batch.pods.len());
        for pod in &mut batch.pods {
            let time = pod.time(spec, scrape);
            self.newest_ms = self.newest_ms.max(time);
            times.push(time);
            self.times.push(protobuf::time(time));
        }
        let replaced = |pod: &Pod| spec.generation(pod.number(), scrape) != pod.generation();
        if batch.pods.iter().any(replaced) {
            let (mut stale, mut stale_samples) = (Vec::new(), 0);
            for (pod, time) in batch.pods.iter_mut().zip(&times) {
                let generation = spec.generation(pod.number(), scrape);
                self.builder.target();
                if generation == pod.generation() {
                    pod.labels(spec, |labels| self.builder.push(labels));
                    continue;
                }
                pod.labels(spec, |labels| {
                    protobuf::series(labels, f64::from_bits(STALE), *time, &mut stale);
                    stale_samples += 1;
                });
                *pod = Pod::new(spec, pod.number(), generation, |labels| {
                    self.builder.push(labels);
                });
            }
            batch.template = self.builder.finish();
            let histograms_per_pod = self.plan.native * POD_SERIES as f64;
            let native = batch
                .pods
                .iter()
                .flat_map(|pod| NativeHistogram::for_pod(pod, spec, histograms_per_pod));
            batch.native = native.collect();
            self.extra.push_back((compress(&mut self.encoder, &stale)?, stale_samples));
        }
        if !batch.native.is_empty() {
            let mut plain = Vec::new();
            for native in &mut batch.native {
                let first = batch.pods.first().map_or(0, Pod::number);
                let time = times.get((native.pod() - first) as usize).copied().unwrap_or_default();
                native.step(time, &mut plain);
            }
            let count = batch.native.len() as u64;
            self.extra.push_back((compress(&mut self.encoder, &plain)?, count));
        }
        batch.template.fill(batch.pods.iter_mut().flat_map(Pod::step));
        batch.template.set_times(&self.times);
        Ok(())
    }
}

fn compress(encoder: &mut snap::raw::Encoder, plain: &[u8]) -> io::Result<Vec<u8>> {
    encoder.compress_vec(plain).map_err(io::Error::other)
}

impl Feed for ClusterFeed {
    fn next(&mut self) -> io::Result<Option<Request<'_>>> {
        let (scrape, batch) = self.position;
        if scrape >= self.plan.scrapes || self.batches.is_empty() {
            return Ok(None);
        }
        if !self.prepared {
            self.prepare()?;
            self.prepared = true;
        }
        let newest_ms = self.newest_ms;
        if let Some((body, samples)) = self.extra.pop_front() {
            self.extra_body = body;
            return Ok(Some(Request { body: &self.extra_body, samples, newest_ms, scrape }));
        }
        self.prepared = false;
        self.position =
            if batch + 1 < self.batches.len() { (scrape, batch + 1) } else { (scrape + 1, 0) };
        let template = &self.batches[batch].template;
        let samples = template.series() as u64;
        Ok(Some(Request { body: template.body(), samples, newest_ms, scrape }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_size_is_close_to_snappy_output() {
        let spec = ClusterSpec {
            pods: 20,
            seed: 1,
            start_ms: 1_795_000_000_000,
            interval_ms: 15_000,
            jitter_ms: 5,
            churn: 0.0,
            rollout: None,
            replica: None,
        };
        let plan =
            LoadPlan { spec, scrapes: 5, request_samples: 2000, connections: 1, native: 0.0 };
        let mut feed = feeds(&plan).pop().unwrap();
        while let Some(request) = feed.next().unwrap() {
            let plain = snap::raw::Decoder::new().decompress_vec(request.body).unwrap();
            let reference = snap::raw::Encoder::new().compress_vec(&plain).unwrap();
            let (ours, reference) = (request.body.len(), reference.len());
            assert!(
                ours.abs_diff(reference) * 4 < reference,
                "template has {ours} bytes, snap produces {reference}"
            );
        }
    }
}
