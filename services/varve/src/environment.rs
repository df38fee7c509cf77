//! Parses flags whose values can also come from `VARVE_*` environment variables.

use clap::error::{ContextKind, ContextValue};
use clap::{Arg, Command, Error, Parser};

/// Parses the command line and the environment, and exits if either is invalid.
///
/// An empty variable counts as unset, because container templates often leave such variables
/// behind. An error in the value of a variable names that variable.
pub(crate) fn parse<T: Parser>() -> T {
    let mut command = without_empty_variables(T::command());
    let matches = command.try_get_matches_from_mut(std::env::args_os());
    let parsed = matches.and_then(|matches| T::from_arg_matches(&matches));
    parsed.unwrap_or_else(|error| name_variable(error, &command).exit())
}

fn without_empty_variables(command: Command) -> Command {
    let command = command.mut_args(|arg| match value(&arg).as_deref() {
        Some("") => arg.env(None::<&'static str>),
        _ => arg,
    });
    command.mut_subcommands(without_empty_variables)
}

/// Returns the value of the flag's variable, if it is set.
fn value(arg: &Arg) -> Option<String> {
    Some(std::env::var_os(arg.get_env()?)?.to_string_lossy().into_owned())
}

/// Replaces the flag in `error` with its variable, if that variable holds the invalid value.
fn name_variable(mut error: Error, command: &Command) -> Error {
    let variable = match (error.get(ContextKind::InvalidArg), error.get(ContextKind::InvalidValue))
    {
        (Some(ContextValue::String(usage)), Some(ContextValue::String(invalid))) => {
            // The usage has the form `--flag <VALUE>`.
            let flag = usage.trim_start_matches('-').split(' ').next();
            flag.and_then(|flag| find_variable(command, flag, invalid))
        }
        _ => None,
    };
    if let Some(variable) = variable {
        error.insert(ContextKind::InvalidArg, ContextValue::String(variable));
    }
    error
}

/// Returns the name of the variable of `flag` in any subcommand, if its value is `expected`.
fn find_variable(command: &Command, flag: &str, expected: &str) -> Option<String> {
    let own = command
        .get_arguments()
        .find(|arg| arg.get_long() == Some(flag) && value(arg).as_deref() == Some(expected));
    match own.and_then(Arg::get_env) {
        Some(name) => Some(name.to_string_lossy().into_owned()),
        None => command.get_subcommands().find_map(|sub| find_variable(sub, flag, expected)),
    }
}
