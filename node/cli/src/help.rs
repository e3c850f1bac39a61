//! The program's help, in which the commands are grouped by task.

use std::fmt::Write;

use clap::Command;

/// Replaces the list of commands in the help of `program`.
///
/// Scripts take the lines with two spaces between `Commands:` and the next empty line for commands. So headings, and
/// the lines between groups, have one space.
pub(super) fn grouped(program: Command) -> Command {
    let bold = *program.get_styles().get_header();
    let literal = *program.get_styles().get_literal();
    let width = GROUPS.iter().flat_map(|(_, names)| *names).map(|name| name.len()).max().unwrap_or_default();
    let about = |name| program.find_subcommand(name).and_then(Command::get_about).map(ToString::to_string);
    let group = |(heading, names): &(&str, &[&'static str])| {
        let mut text = format!(" {bold}{heading}{bold:#}\n");
        for name in *names {
            let about =
                about(*name).unwrap_or_else(|| "Print this message, or the help of a command".to_owned());
            let _ = writeln!(text, "  {literal}{name:width$}{literal:#}  {about}");
        }
        text
    };
    let groups = GROUPS.iter().map(group).collect::<Vec<_>>().join(" \n");
    program.help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{bold}Commands:{bold:#}\n{groups}\n{bold}Options:{bold:#}\n{{options}}{{after-help}}"
    ))
}

const GROUPS: &[(&str, &[&str])] = &[
    ("Get started", &["demo", "serve", "init"]),
    ("Set up and run nodes", &["node", "invite", "join", "ca", "token", "signer"]),
    ("Inspect the fleet", &["status", "ready", "requests", "why", "budget", "usage", "evidence", "webhooks"]),
    ("Change documents", &["check", "schema", "openapi", "plan", "apply", "verify", "history"]),
    ("Manage tenants", &["tenant", "consumer", "domains", "purge", "waf"]),
    ("Maintain nodes", &["cordon", "uncordon", "drain", "undrain", "forget", "voter", "snapshot"]),
    ("Get help", &["debug", "completions", "help"]),
];
