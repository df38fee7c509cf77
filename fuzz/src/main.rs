//! The libFuzzer binary that `fuzz/run.sh` runs. libFuzzer ignores the flags that start with `--`.
//!
//! * `--list` prints the names of all targets.
//! * `--target=NAME` selects the target to run.
//! * `--prepare=DIR` writes the target's seeds and dictionary to a directory, and exits.

#![no_main]
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "this is a command-line tool")]

use std::path::Path;
use std::process::exit;
use std::sync::LazyLock;
use std::{env, fs, io};

use varve_fuzz::{TARGETS, Target};

static TARGET: LazyLock<&Target> = LazyLock::new(|| {
    let name = flag("--target=").unwrap_or_default();
    TARGETS.iter().find(|target| target.name == name).unwrap_or_else(|| {
        let names: Vec<_> = TARGETS.iter().map(|target| target.name).collect();
        eprintln!("unknown target {name:?}, expected one of: {}", names.join(", "));
        exit(2)
    })
});

libfuzzer_sys::fuzz_target!(init: start(), |bytes: &[u8]| (TARGET.check)(bytes));

fn start() {
    if flag("--list").is_some() {
        TARGETS.iter().for_each(|target| println!("{}", target.name));
        exit(0);
    }
    if let Some(dir) = flag("--prepare=") {
        prepare(*TARGET, Path::new(&dir)).expect("failed to write the seeds and the dictionary");
        exit(0);
    }
}

fn flag(prefix: &str) -> Option<String> {
    env::args().find_map(|argument| argument.strip_prefix(prefix).map(str::to_owned))
}

fn prepare(target: &Target, dir: &Path) -> io::Result<()> {
    fs::create_dir_all(dir.join("corpus"))?;
    for (number, seed) in (target.seeds)().iter().enumerate() {
        fs::write(dir.join(format!("corpus/seed-{number}")), seed)?;
    }
    // libFuzzer rejects an empty dictionary file.
    let mut dictionary = format!("# Keywords of {}\n", target.name);
    for keyword in target.keywords.split_whitespace() {
        let escaped: String = keyword.bytes().map(|byte| format!("\\x{byte:02x}")).collect();
        dictionary += &format!("\"{escaped}\"\n");
    }
    fs::write(dir.join("dictionary"), dictionary)
}
