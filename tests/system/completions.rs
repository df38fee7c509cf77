//! Tests `varve completions`.

use std::process::Command;

use varve_testkit::dependency;

use crate::BINARY;

#[test]
fn completion_scripts_cover_nested_commands() {
    for shell in ["bash", "zsh", "fish"] {
        let output = Command::new(BINARY).args(["completions", shell]).output().expect("run");
        assert!(output.status.success(), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stdout).contains("block-duration"), "{shell}");
    }
}

#[test]
fn bash_completes_the_value_of_a_flag() {
    let Some(bash) = dependency::BASH.require() else { return };
    let script = r#"eval "$("$0" completions bash)"
        COMP_WORDS=(varve tools export --format p) COMP_CWORD=4
        _varve varve p --format; echo "${COMPREPLY[@]}""#;
    let output = bash.command().args(["-c", script, BINARY]).output().expect("run bash");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "parquet\n", "{output:?}");
}
