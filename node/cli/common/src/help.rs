//! Adds examples to the help of the programs.
//!
//! Each program has a file of examples, which are separated by empty lines. An example is a comment and a command line
//! whose arguments contain no spaces.

use clap::{Command, FromArgMatches};

/// Completes the help of `program` and of all its commands.
pub fn documented(program: Command, examples: &str) -> Command {
    document(program, &read(examples).collect::<Vec<_>>(), 1)
}

/// Parses the arguments of this process. Exits if they are invalid, or ask for help.
pub fn parse<T: FromArgMatches>(mut program: Command) -> T {
    let matches = program.get_matches_mut();
    T::from_arg_matches(&matches).unwrap_or_else(|error| error.format(&mut program).exit())
}

/// Describes the examples that a [`documented`] program rejects, and its commands that have none.
pub fn faults(program: &Command, examples: &str) -> Vec<String> {
    let mut faults = Vec::new();
    for Example { line, .. } in read(examples) {
        let words = line.split(' ').take_while(|word| !matches!(*word, ">" | "|"));
        if line.split(' ').next() != Some(program.get_name()) {
            faults.push(format!("`{line}` does not run this program"));
        } else if let Err(error) = program.clone().try_get_matches_from(words) {
            faults.push(format!("`{line}`: {error}"));
        }
    }
    let mut pending = vec![program];
    while let Some(command) = pending.pop() {
        if command.get_after_help().is_none_or(|help| !help.to_string().contains(HEADING)) {
            faults.push(format!("`{}` has no example", command.get_name()));
        }
        pending.extend(command.get_subcommands().filter(|below| !below.is_hide_set()));
    }
    faults
}

#[derive(Clone, Copy)]
struct Example<'a> {
    comment: &'a str,
    line: &'a str,
}

impl Example<'_> {
    fn word(&self, position: usize) -> &str {
        self.line.split(' ').nth(position).unwrap_or_default()
    }
}

fn read(examples: &str) -> impl Iterator<Item = Example<'_>> {
    examples.trim().split("\n\n").map(|text| {
        let (comment, line) = text.split_once('\n').unwrap_or((text, ""));
        Example { comment, line }
    })
}

/// Completes the help of the command that the first `depth` words of all `examples` name.
fn document(command: Command, examples: &[Example<'_>], depth: usize) -> Command {
    let command = command.mut_subcommands(|below| {
        let examples: Vec<_> =
            examples.iter().copied().filter(|example| example.word(depth) == below.get_name()).collect();
        document(below, &examples, depth + 1)
    });
    if examples.is_empty() {
        return command;
    }
    let mut shown: Vec<_> =
        examples.iter().filter(|example| command.find_subcommand(example.word(depth)).is_none()).collect();
    if shown.is_empty() {
        shown.extend(examples.iter().take(GROUP_EXAMPLES_MAX));
    }
    let shown: Vec<_> =
        shown.iter().map(|example| format!("  {}\n  {}", example.comment, example.line)).collect();
    let bold = *command.get_styles().get_header();
    let remarks = command.get_after_help().map_or_else(String::new, |remarks| format!("{remarks}\n\n"));
    let help = format!("{remarks}{bold}{HEADING}{bold:#}\n{}", shown.join("\n\n"));
    command.after_help(help)
}

const HEADING: &str = "Examples:";
/// A command that only groups others shows the first of their examples.
const GROUP_EXAMPLES_MAX: usize = 3;

#[cfg(test)]
mod tests {
    use clap::Arg;

    use super::*;

    const EXAMPLES: &str = "# Begin\ntool init --html a > b\n\n# Look\ntool show\n";

    fn program(examples: &str) -> Command {
        let init = Command::new("init").arg(Arg::new("html").long("html"));
        documented(
            Command::new("tool").subcommands([init, Command::new("show").after_help("Exits with 0.")]),
            examples,
        )
    }

    fn help(line: &str) -> String {
        program(EXAMPLES).try_get_matches_from(line.split(' ')).unwrap_err().to_string()
    }

    #[test]
    fn command_has_its_own_examples_and_group_those_of_its_commands() {
        assert!(help("tool show -h").ends_with("Exits with 0.\n\nExamples:\n  # Look\n  tool show\n"));
        assert!(help("tool --help").ends_with("  tool init --html a > b\n\n  # Look\n  tool show\n"));
    }

    #[test]
    fn invalid_and_missing_examples_are_faults() {
        assert_eq!(faults(&program(EXAMPLES), EXAMPLES), [""; 0]);
        let examples = "# Begin\ntool init --htlm a";
        let found = faults(&program(examples), examples);
        assert!(found[0].contains("--htlm"), "{found:?}");
        assert_eq!(found[1..], ["`show` has no example"]);
    }
}
