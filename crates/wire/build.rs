//! Compiles the definitions in `proto/` with a pure Rust protobuf compiler, so that `protoc` is not
//! required. The output goes to `OUT_DIR`. The API guarantees are documented in the `.proto` files.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let root = "../../proto";
    println!("cargo:rerun-if-changed={root}");
    let varve_protos =
        ["cluster", "diagnostics", "ingest", "raft", "ruler", "shard", "store", "tenants"]
            .map(|name| format!("varve/v1/{name}.proto"));
    let varve_protos = protox::compile(varve_protos, [root])?;
    // These messages are also served as JSON.
    let serde_attributes = "#[derive(serde::Serialize, serde::Deserialize)] #[serde(default, rename_all = \"camelCase\")]";
    let json_messages = [
        "ClusterStatus",
        "NodeStatus",
        "ClusterProblem",
        "QueryActivity",
        "QueryRecord",
        "QueryCost",
        "QueryLoad",
        "UnreachableNode",
        "ClusterResources",
        "NodeResources",
        "CompactionProgress",
        "TenantUsage",
    ];
    json_messages
        .iter()
        .fold(tonic_prost_build::configure(), |build, message| {
            build.type_attribute(format!(".varve.v1.{message}"), serde_attributes)
        })
        .bytes(".varve.v1")
        .compile_fds(varve_protos)?;
    let external_protos = [
        "prometheus/remote.proto",
        "io/prometheus/write/v2/types.proto",
        "io/prometheus/client/metrics.proto",
        "thanos/store.proto",
        "thanos/info.proto",
        "thanos/query.proto",
        "thanos/rules.proto",
    ];
    let external_protos = protox::compile(external_protos, [root])?;
    tonic_prost_build::configure().bytes(".thanos").compile_fds(external_protos)?;
    Ok(())
}
