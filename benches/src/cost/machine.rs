//! Describes the environment of a run: the machine, the versions, the date, and the system's CPU
//! use.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use varve_model::date::CivilTime;

use crate::clock::now_ms;

/// Returns a one-line description of the processors, memory and kernel.
pub fn describe() -> String {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let cpus = read("/proc/cpuinfo");
    let value_of = |line: &str| line.split_once(':').map(|(_, v)| v.trim().to_owned());
    let model = cpus.lines().find(|l| l.starts_with("model name")).and_then(value_of);
    let count = cpus.lines().filter(|l| l.starts_with("processor")).count();
    let memory = read("/proc/meminfo").lines().next().and_then(value_of).unwrap_or_default();
    let kernel = read("/proc/sys/kernel/osrelease");
    let model = model.unwrap_or_else(|| "unknown processor".to_owned());
    format!("{count} × {model}, {memory} of memory, Linux {}", kernel.trim())
}

/// Returns the current time, formatted like `2026-11-21 07:24 UTC`.
pub fn date() -> String {
    let t = CivilTime::from_unix(now_ms() / 1000);
    format!("{}-{:02}-{:02} {:02}:{:02} UTC", t.year, t.month, t.day, t.hour, t.minute)
}

/// Returns the version of a binary.
///
/// Prefers the module version from `go version -m`, because Go binaries that were built from a
/// downloaded module do not print their version. Falls back to the first line of `--version`, and
/// then to the Debian package version.
pub fn version(program: &Path) -> String {
    let first_line = |mut command: Command| {
        let output = command.output().ok()?;
        let text = [output.stdout, output.stderr].concat();
        let text = String::from_utf8_lossy(&text).into_owned();
        text.lines().find(|l| !l.trim().is_empty()).map(str::to_owned)
    };
    let mut version_flag = Command::new(program);
    version_flag.arg("--version");
    let mut package = Command::new("dpkg-query");
    package.args(["-W", "-f", "${Package} ${Version} (Debian)\n"]).arg(name(program));
    let version_text =
        module(program).or_else(|| first_line(version_flag)).or_else(|| first_line(package));
    version_text.unwrap_or_else(|| "unknown".to_owned())
}

fn module(program: &Path) -> Option<String> {
    let output = Command::new("go").args(["version", "-m"]).arg(program).output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let mut fields = text.lines().find_map(|l| l.strip_prefix("\tmod\t"))?.split('\t');
    let (module, version) = (fields.next()?, fields.next()?);
    // A binary built inside its own repository reports `(devel)` instead of a version.
    version.starts_with('v').then(|| format!("{module} {version}"))
}

fn name(program: &Path) -> String {
    program.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// Returns the total CPU time of all processes since boot.
pub fn total_cpu_time() -> Duration {
    let text = std::fs::read_to_string("/proc/stat").unwrap_or_default();
    let fields = text.lines().next().unwrap_or_default().split_ascii_whitespace().skip(1);
    let ticks: Vec<u64> = fields.filter_map(|f| f.parse().ok()).collect();
    // Sum the columns user, nice, system, irq, softirq and steal. Skip idle and iowait.
    let used = [0, 1, 2, 5, 6, 7].iter().filter_map(|i| ticks.get(*i)).sum::<u64>();
    Duration::from_millis(10 * used)
}
