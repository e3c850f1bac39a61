//! Lets `--tenant ID` name the tenant in every command whose first argument is one.
//!
//! The parser cannot leave out the first of several arguments, so the value is moved there before it sees them.

use std::ffi::OsString;

use clap::{Arg, Command};

/// Adds the flag to the help and the completions of `command` and of all commands below it.
pub(super) fn added(command: Command) -> Command {
    let command = command.mut_subcommands(added);
    if !begins_with_tenant(&command) {
        return command;
    }
    // Only a second flag gets as far as the parser.
    let repeated = |_: &str| Err::<String, _>("the tenant is named twice");
    let flag = Arg::new("tenant_flag").long("tenant").value_name("ID").value_parser(repeated);
    command.arg(flag.help("The tenant, instead of the first argument"))
}

/// Returns a command line, which begins with the program's name, with the value of the flag as the first argument.
pub(super) fn as_positional(program: &Command, mut words: Vec<OsString>) -> Vec<OsString> {
    let mut command = program;
    let mut first = 1;
    while let Some(below) = words.get(first).and_then(|word| command.find_subcommand(word)) {
        command = below;
        first += 1;
    }
    if !begins_with_tenant(command) {
        return words;
    }
    let end = words.iter().position(|word| word == "--").unwrap_or(words.len());
    for at in first..end {
        if let Some(tenant) = words[at].to_str().and_then(|word| word.strip_prefix("--tenant=")) {
            words[at] = tenant.into();
            words[first..=at].rotate_right(1);
            break;
        }
        if words[at] == "--tenant"
            && words.get(at + 1).is_some_and(|next| !next.as_encoded_bytes().starts_with(b"-"))
        {
            words.remove(at);
            words[first..=at].rotate_right(1);
            break;
        }
    }
    words
}

fn begins_with_tenant(command: &Command) -> bool {
    command.get_positionals().next().is_some_and(|first| ["tenant", "id"].contains(&first.get_id().as_str()))
}
