//! Lets `--tenant ID` name the tenant in every command whose first argument is one.
//!
//! The parser cannot leave out the first of several arguments, so the value is moved there before it sees them.

use std::ffi::OsString;
use std::ops::Range;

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
    let Some(tenant) = take_flag(&mut words, first..end) else { return words };
    if command.has_subcommands() {
        // A tenant may have the name of a subcommand. These commands have no other argument.
        words.retain(|word| word != "--");
        words.extend(["--".into(), tenant]);
    } else {
        words.insert(first, tenant);
    }
    words
}

/// Removes the first flag among these words, and returns its value.
fn take_flag(words: &mut Vec<OsString>, range: Range<usize>) -> Option<OsString> {
    for at in range {
        if let Some(tenant) =
            words[at].to_str().and_then(|word| word.strip_prefix("--tenant=")).map(OsString::from)
        {
            words.remove(at);
            return Some(tenant);
        }
        if words[at] == "--tenant"
            && words.get(at + 1).is_some_and(|next| !next.as_encoded_bytes().starts_with(b"-"))
        {
            words.remove(at);
            return Some(words.remove(at));
        }
    }
    None
}

fn begins_with_tenant(command: &Command) -> bool {
    command.get_positionals().next().is_some_and(|first| ["tenant", "id"].contains(&first.get_id().as_str()))
}
