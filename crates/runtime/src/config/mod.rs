//! Strict YAML configuration with human-readable values, such as `10m`, `64MiB` and `:9009`.

mod deprecation;
mod document;
mod environment;
mod listen_address;
mod suggestion;
mod tracking;
mod units;
mod variables;
mod yaml;

pub use deprecation::DeprecatedKey;
pub use document::expanded_size;
pub use environment::environment;
pub use listen_address::ListenAddress;
pub use suggestion::nearest;
pub use units::{ByteSize, HumanDuration};
pub use variables::Variables;
pub use yaml::{
    ConfigError, Settings, parse, parse_expanded_settings, parse_first_document, parse_settings,
    to_yaml,
};
