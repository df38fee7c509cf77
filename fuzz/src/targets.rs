//! The table of all fuzz targets.

use crate::seed::Seeds;
use crate::{
    block, catalog, chunk, cluster, head, http, otlp, promql, push, request_line, template, tsdb,
    tsdb_block, wire, yaml,
};

/// A check of one decoder, and the inputs from which the fuzzer starts.
pub struct Target {
    /// The name that selects the target in `make fuzz TARGETS=…`.
    pub name: &'static str,
    /// The check, which panics if an input violates an invariant.
    pub check: fn(&[u8]),
    /// The function that builds the seeds.
    pub seeds: fn() -> Seeds,
    /// Keywords of the format, separated by whitespace. The fuzzer inserts them into inputs.
    pub keywords: &'static str,
}

const fn target(name: &'static str, check: fn(&[u8]), seeds: fn() -> Seeds) -> Target {
    Target { name, check, seeds, keywords: "" }
}

impl Target {
    const fn with_keywords(self, keywords: &'static str) -> Self {
        Self { keywords, ..self }
    }
}

/// All targets.
pub const TARGETS: &[Target] = &[
    // Requests
    target("request_line", request_line::connection, request_line::seeds)
        .with_keywords(request_line::KEYWORDS),
    target("http", http::request, http::seeds).with_keywords(http::KEYWORDS),
    target("remote_write_v1", wire::remote_write_v1, wire::remote_write_v1_seeds),
    target("remote_write_v2", wire::remote_write_v2, wire::remote_write_v2_seeds),
    target("remote_read", wire::remote_read, wire::remote_read_seeds),
    target("otlp", otlp::request, otlp::seeds).with_keywords(otlp::KEYWORDS),
    target("push", push::request, push::seeds).with_keywords(push::KEYWORDS),
    // Languages
    target("promql", promql::text, promql::text_seeds).with_keywords(promql::KEYWORDS),
    target("regex", promql::regex, promql::regex_seeds),
    target("template", template::text, template::seeds).with_keywords(template::KEYWORDS),
    target("yaml", yaml::document, yaml::seeds).with_keywords(yaml::KEYWORDS),
    // Prometheus' storage formats
    target("tsdb_block", tsdb_block::block, tsdb_block::seeds),
    target("tsdb_chunk", tsdb::chunk, tsdb::seeds),
    // Varve's storage formats
    target("batch", wire::batch, wire::batch_seeds),
    target("log", head::log, head::log_seeds),
    target("seal", head::seal, head::seal_seeds),
    target("chunk_times", chunk::times, chunk::times_seeds),
    target("chunk_floats", chunk::floats, chunk::floats_seeds),
    target("chunk_histograms", chunk::histograms, chunk::histograms_seeds),
    target("block_json", block::json, block::json_seeds),
    target("block_files", block::files, block::files_seeds),
    target("catalog", catalog::objects, catalog::seeds),
    target("cluster_table", cluster::table, cluster::seeds),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_target_passes_on_its_seeds() {
        for target in TARGETS {
            let seeds = (target.seeds)();
            assert!(!seeds.is_empty(), "{} has no seeds", target.name);
            for (number, seed) in seeds.iter().enumerate() {
                println!("{}, seed {number}", target.name);
                (target.check)(seed);
            }
            (target.check)(&[]);
        }
    }
}
