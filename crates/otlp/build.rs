//! Generates the OTLP message types, with protobuf and JSON support.

use prost::Message;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let root = "../../proto/opentelemetry";
    println!("cargo:rerun-if-changed={root}");
    let messages = protox::compile(["metrics.proto"], [root])?;
    pbjson_build::Builder::new()
        .register_descriptors(&messages.encode_to_vec())?
        .ignore_unknown_fields()
        .build(&[".opentelemetry"])?;
    tonic_prost_build::configure().compile_fds(messages)?;
    Ok(())
}
