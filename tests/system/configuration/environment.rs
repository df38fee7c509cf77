//! Tests the `VARVE_*` variables that set flags.

use super::{effective, run_check};

#[test]
fn empty_variables_do_not_override_the_configuration_file() {
    let yaml = "{roles: [querier], cluster: {zone: a}, log: {filter: warn}}";
    let names = [
        "VARVE_ROLES",
        "VARVE_CONFIG_EXPAND_ENV",
        "VARVE_DATA_DIR",
        "VARVE_HTTP_LISTEN",
        "VARVE_OBJSTORE_CONFIG_FILE",
        "VARVE_RETENTION",
        "VARVE_ZONE",
        "VARVE_LOG",
    ];
    assert_eq!(effective(yaml, &[], &names.map(|name| (name, ""))), effective(yaml, &[], &[]));
}

#[test]
fn errors_name_the_variable_or_the_flag_that_has_the_invalid_value() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let error = |args: &[&str], variable: (&str, &str)| {
        let output = run_check(dir.path(), "{}", args, &[variable]);
        assert!(!output.status.success(), "{variable:?} was accepted");
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    for name in
        ["VARVE_RETENTION", "VARVE_CONFIG_EXPAND_ENV", "VARVE_ROLES", "VARVE_ENABLE_FEATURE"]
    {
        let message = error(&[], (name, "wrong"));
        assert!(message.contains(name), "{message}");
    }
    let message = error(&["--retention", "wrong"], ("VARVE_RETENTION", "30d"));
    assert!(message.contains("--retention") && !message.contains("VARVE_RETENTION"), "{message}");
}
