//! Generates `docs/reference/cli.md` from the `--help` output of every command.

use std::fmt::Write;
use std::process::Command;

use super::assert_page;
use crate::BINARY;

const INTRODUCTION: &str = "\
# Command line

<!-- Generated from the output of --help by `make reference`. Do not edit. -->

This page lists every `varve` command with its flags and environment variables. Flags take \
precedence over environment variables, which take precedence over the \
[configuration file](configuration.md). An empty variable counts as unset.
";

/// Returns the help text of a subcommand, without trailing whitespace.
fn help(subcommand: &[String]) -> String {
    // The help shows the current value of each environment variable, so clear them.
    let output = Command::new(BINARY)
        .env_clear()
        .args(subcommand)
        .arg("--help")
        .output()
        .expect("run varve");
    assert!(output.status.success(), "{subcommand:?}: {}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout).expect("the help is UTF-8");
    text.trim_end().lines().map(str::trim_end).collect::<Vec<_>>().join("\n")
}

/// Returns the names in the `Commands:` section of a help text.
fn subcommands(help: &str) -> impl Iterator<Item = &str> {
    let section = help.lines().skip_while(|line| *line != "Commands:").skip(1);
    section
        .take_while(|line| line.is_empty() || line.starts_with(' '))
        // Wrapped descriptions are indented further than the names, so their first word is empty.
        .filter_map(|line| line.strip_prefix("  ")?.split(' ').next())
        .filter(|name| !["", "help"].contains(name))
}

/// Appends the sections of a command and of all its subcommands.
fn append_command(page: &mut String, subcommand: &[String]) {
    let help = help(subcommand);
    let title = format!("varve {}", subcommand.join(" "));
    let _ = write!(page, "\n## {}\n\n```text\n{help}\n```\n", title.trim_end());
    for name in subcommands(&help) {
        append_command(page, &[subcommand, &[name.to_owned()]].concat());
    }
}

#[test]
fn cli_page_is_up_to_date() {
    let mut page = INTRODUCTION.to_owned();
    append_command(&mut page, &[]);
    assert!(page.contains("\n## varve config check\n"), "nested commands are missing:\n{page}");
    assert_page("cli.md", &page);
}
