//! The standard `process_*` metrics. The collector of the `prometheus` crate supports only Linux.

use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{Counter, Gauge};
use varve_runtime::os::ProcessUsage;

/// A collector that reads the resource usage of this process at each scrape.
#[derive(Debug)]
pub struct ProcessCollector {
    descriptions: Vec<Desc>,
}

impl ProcessCollector {
    /// Creates a collector for this process.
    pub fn for_self() -> Self {
        let metrics = metrics(ProcessUsage::default()).unwrap_or_default();
        Self { descriptions: metrics.iter().flat_map(|metric| metric.desc()).cloned().collect() }
    }
}

impl Collector for ProcessCollector {
    fn desc(&self) -> Vec<&Desc> {
        self.descriptions.iter().collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let metrics = ProcessUsage::current().and_then(|usage| metrics(usage).ok());
        metrics.iter().flatten().flat_map(|metric| metric.collect()).collect()
    }
}

fn metrics(usage: ProcessUsage) -> prometheus::Result<Vec<Box<dyn Collector>>> {
    let cpu = Counter::new("process_cpu_seconds_total", "Total user and system CPU time.")?;
    cpu.inc_by(usage.cpu_time.as_secs_f64());
    let mut metrics: Vec<Box<dyn Collector>> = vec![Box::new(cpu)];
    for (name, help, value) in [
        ("process_start_time_seconds", "Unix time of the process start.", usage.start_time_s),
        ("process_resident_memory_bytes", "Resident memory.", usage.resident_memory),
        ("process_virtual_memory_bytes", "Virtual memory.", usage.virtual_memory),
        ("process_open_fds", "Number of open files.", usage.open_files as u64),
        ("process_max_fds", "Maximum number of open files.", usage.max_open_files as u64),
    ] {
        let gauge = Gauge::new(name, help)?;
        gauge.set(value as f64);
        metrics.push(Box::new(gauge));
    }
    Ok(metrics)
}
