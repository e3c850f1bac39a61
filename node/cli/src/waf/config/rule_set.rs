//! The files of the OWASP Core Rule Set (CRS) and of the operator, read and checked.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use graticule_cli_common::input;
use graticule_node_base::encoding::utf8_if_text;

/// A complete rule set of a supported version.
#[derive(Debug)]
pub(super) struct RuleSet {
    /// The version that CRS declares, such as `3.3.4`.
    pub version: String,
    pub major: MajorVersion,
    /// The files with rules, in the order of evaluation.
    pub files: Vec<RuleFile>,
    /// The lists of phrases that rules refer to, by file name.
    pub data_files: BTreeMap<String, Vec<u8>>,
    /// The rules that add to the score of a request. Verdicts name these, and tenants can skip them.
    pub scoring: BTreeMap<u32, Description>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MajorVersion {
    Three,
    Four,
}

#[derive(Debug)]
pub(super) struct RuleFile {
    pub name: String,
    /// Patterns need not be UTF-8.
    pub contents: Vec<u8>,
    rules: Vec<Rule>,
}

/// A `SecRule` or `SecAction`, together with the rules that are chained to it.
#[derive(Debug)]
struct Rule {
    id: u32,
    /// The version to whose score it adds.
    scores_in: Option<MajorVersion>,
    ends_inspection: bool,
    description: Description,
}

/// What a verdict says about a rule.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Description {
    /// Without macros, which can quote the request, and without characters that would need escapes.
    pub message: String,
    /// The only variable that it reads first. Later links of a chain match others.
    pub variable: Option<String>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum RuleSetError {
    #[error("cannot read {path:?}: {error}")]
    Unreadable { path: PathBuf, error: io::Error },
    #[error(
        "{directory:?} has no rules in REQUEST-{group}-*.conf; install modsecurity-crs, or name a complete \
         Core Rule Set with --rules"
    )]
    Incomplete { directory: PathBuf, group: u32 },
    #[error("{directory:?} has version {version:?} of the Core Rule Set; use version 3 or 4")]
    Version { directory: PathBuf, version: String },
    #[error(
        "rule {id} in {file:?} ends the inspection without a verdict; write `pass`, and add to the score with \
         `setvar`"
    )]
    EndsInspection { file: String, id: u32 },
    #[error("rule {id} in {file:?} adds to a score that this version of the rules ignores; use {variable}1")]
    IgnoredScore { file: String, id: u32, variable: &'static str },
    #[error("your own file {name:?} has the name of a file of the Core Rule Set; rename it")]
    DuplicateData { name: String },
}

impl RuleSet {
    /// Reads CRS from `directory` or its subdirectory `rules`, and the operator's rules from `own_directory`.
    pub(super) fn read(directory: &Path, own_directory: Option<&Path>) -> Result<Self, RuleSetError> {
        let nested = directory.join("rules");
        let directory = if nested.is_dir() { &nested } else { directory };
        let incomplete = |group| RuleSetError::Incomplete { directory: directory.to_owned(), group };
        if matches!(directory.try_exists(), Ok(false)) {
            return Err(incomplete(INITIALIZATION));
        }
        let mut files = read_rule_files(directory)?;
        files.retain(RuleFile::is_for_engine);
        let position = |group| {
            let found = files.iter().position(|file| file.is_in(group) && !file.rules.is_empty());
            found.ok_or_else(|| incomplete(group))
        };

        let version = files[position(INITIALIZATION)?].declared_version();
        let major = match version.split('.').next() {
            Some("3") => MajorVersion::Three,
            Some("4") => MajorVersion::Four,
            _ => return Err(RuleSetError::Version { directory: directory.to_owned(), version }),
        };
        for group in REQUIRED_GROUPS {
            files[position(group)?].scoring_rules().next().ok_or_else(|| incomplete(group))?;
        }
        let evaluation = position(EVALUATION)?;

        let mut data_files = read_files(directory, ".data")?;
        if let Some(own_directory) = own_directory {
            let own_files = read_rule_files(own_directory)?;
            own_files.iter().try_for_each(|file| file.check_own(major))?;
            // The names are those of CRS plugins.
            let (config, others): (Vec<_>, Vec<_>) =
                own_files.into_iter().partition(|file| file.name.ends_with("-config.conf"));
            let (before, after): (Vec<_>, Vec<_>) =
                others.into_iter().partition(|file| file.name.ends_with("-before.conf"));
            files.splice(evaluation..evaluation, after);
            files.splice(..0, config.into_iter().chain(before));
            for (name, contents) in read_files(own_directory, ".data")? {
                if data_files.insert(name.clone(), contents).is_some() {
                    return Err(RuleSetError::DuplicateData { name });
                }
            }
        }
        let scoring = files
            .iter()
            .flat_map(RuleFile::scoring_rules)
            .map(|rule| (rule.id, rule.description.clone()))
            .collect();
        Ok(Self { version, major, files, data_files, scoring })
    }
}

impl MajorVersion {
    /// Returns the variable for the score of a paranoia level, without the level at its end.
    fn score_variable(self) -> &'static str {
        match self {
            Self::Three => "tx.anomaly_score_pl",
            Self::Four => "tx.inbound_anomaly_score_pl",
        }
    }
}

impl RuleFile {
    fn is_in(&self, group: u32) -> bool {
        self.name.starts_with(&format!("REQUEST-{group}"))
    }

    fn is_for_engine(&self) -> bool {
        // Despite its name, RESPONSE-999 is where CRS tells operators to change rules for requests.
        (self.name.starts_with("REQUEST-") || self.name.starts_with("RESPONSE-999"))
            && !OMITTED_GROUPS.into_iter().any(|group| self.is_in(group))
    }

    fn scoring_rules(&self) -> impl Iterator<Item = &Rule> {
        self.rules.iter().filter(|rule| rule.scores_in.is_some())
    }

    fn declared_version(&self) -> String {
        let text = String::from_utf8_lossy(&self.contents);
        let rest = text.lines().find_map(|line| line.strip_prefix("SecComponentSignature \"OWASP_CRS/"));
        let is_in_version = |character: &char| character.is_ascii_alphanumeric() || ".-".contains(*character);
        rest.unwrap_or_default().chars().take_while(is_in_version).collect()
    }

    fn check_own(&self, major: MajorVersion) -> Result<(), RuleSetError> {
        for &Rule { id, scores_in, ends_inspection, .. } in &self.rules {
            // Nodes would take the response of such a rule for a failure of the engine.
            if ends_inspection {
                return Err(RuleSetError::EndsInspection { file: self.name.clone(), id });
            }
            if scores_in.is_some_and(|version| version != major) {
                let variable = major.score_variable();
                return Err(RuleSetError::IgnoredScore { file: self.name.clone(), id, variable });
            }
        }
        Ok(())
    }
}

fn read_rule_files(directory: &Path) -> Result<Vec<RuleFile>, RuleSetError> {
    let files = read_files(directory, ".conf")?.into_iter().map(|(name, contents)| {
        let rules = parse_rules(&String::from_utf8_lossy(&contents));
        RuleFile { name, contents, rules }
    });
    Ok(files.collect())
}

fn read_files(directory: &Path, suffix: &str) -> Result<BTreeMap<String, Vec<u8>>, RuleSetError> {
    let unreadable = |path: &Path, error| RuleSetError::Unreadable { path: path.to_owned(), error };
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(directory).map_err(|error| unreadable(directory, error))? {
        let entry = entry.map_err(|error| unreadable(directory, error))?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.ends_with(suffix) && !name.starts_with('.') {
            let path = entry.path();
            let contents = input::read(&path, FILE_BYTES_MAX).map_err(|error| unreadable(&path, error))?;
            // The engine matches bytes, so its patterns need not be text.
            files.insert(name, utf8_if_text(&contents));
        }
    }
    Ok(files)
}

/// Finds the rules of a file. Checking their syntax is left to the engine.
fn parse_rules(text: &str) -> Vec<Rule> {
    let lines: Vec<_> = text.lines().map(str::trim_start).filter(|line| !line.starts_with('#')).collect();
    let directives = lines.join("\n").replace("\\\n", "");
    let mut rules = Vec::new();
    for directive in directives.lines() {
        let (variables, written) = match split_unquoted(directive, &[' ', '\t'], '"')[..] {
            [name, variables, _, actions] if name.eq_ignore_ascii_case("SecRule") => (variables, actions),
            [name, actions] if name.eq_ignore_ascii_case("SecAction") => ("", actions),
            _ => continue,
        };
        let actions = written.to_ascii_lowercase();
        let actions: Vec<_> = split_unquoted(actions.trim_matches('"'), &[','], '\'')
            .into_iter()
            .map(|action| action.split_once(':').unwrap_or((action, "")))
            .map(|(name, value)| (name, value.trim().trim_matches('\'')))
            .collect();
        // A rule without an id continues a chain.
        if let Some(id) = actions.iter().find(|(name, _)| *name == "id").and_then(|(_, id)| id.parse().ok()) {
            rules.push(Rule {
                id,
                scores_in: None,
                ends_inspection: false,
                description: describe(variables, written),
            });
        }
        let Some(rule) = rules.last_mut() else { continue };
        for (name, value) in actions {
            match name {
                "setvar" if value.contains("=+") => {
                    let mut versions = [MajorVersion::Three, MajorVersion::Four].into_iter();
                    rule.scores_in =
                        versions.find(|major| value.starts_with(major.score_variable())).or(rule.scores_in);
                }
                "allow" | "deny" | "drop" | "redirect" => rule.ends_inspection = true,
                "ctl" => {
                    rule.ends_inspection |= matches!(value, "ruleengine=off" | "ruleengine=detectiononly");
                }
                _ => {}
            }
        }
    }
    rules
}

fn describe(variables: &str, actions: &str) -> Description {
    let actions = split_unquoted(actions.trim_matches('"'), &[','], '\'');
    let message = actions.iter().find_map(|action| action.strip_prefix("msg:")).unwrap_or_default();
    let without_macros = message.split("%{").enumerate().map(|(position, text)| match text.split_once('}') {
        Some((_, rest)) if position > 0 => rest,
        _ => text,
    });
    let is_plain = |character: &char| character.is_ascii_alphanumeric() || " .:()/_-".contains(*character);
    let message: String =
        without_macros.flat_map(str::chars).filter(is_plain).take(MESSAGE_BYTES_MAX).collect();
    let is_single = (variables == "REQUEST_METHOD"
        || variables == "REQUEST_HEADERS_NAMES"
        || variables.starts_with("REQUEST_HEADERS:"))
        && variables.chars().all(|character| character.is_ascii_alphanumeric() || "_-:".contains(character));
    Description { message: message.trim().to_owned(), variable: is_single.then(|| variables.to_owned()) }
}

/// Splits at separators outside of quotes, and returns the parts that are not blank.
fn split_unquoted<'t>(text: &'t str, separators: &[char], quote: char) -> Vec<&'t str> {
    let mut is_quoted = false;
    let mut previous = ' ';
    let parts = text.split(|character| {
        is_quoted ^= character == quote && previous != '\\';
        previous = character;
        !is_quoted && separators.contains(&character)
    });
    parts.map(str::trim).filter(|part| !part.is_empty()).collect()
}

const MESSAGE_BYTES_MAX: usize = 160;
pub(super) const FILE_BYTES_MAX: usize = 64 << 20;
const INITIALIZATION: u32 = 901;
const EVALUATION: u32 = 949;
/// The groups of attacks that every release of versions 3 and 4 has.
pub(super) const REQUIRED_GROUPS: [u32; 11] = [911, 913, 920, 921, 930, 931, 932, 933, 941, 942, 943];
/// 903 has exclusions for single applications. The others judge by the client's address, which is always a
/// node's: 905 switches the rules off for some requests from loopback.
const OMITTED_GROUPS: [u32; 4] = [903, 905, 910, 912];
