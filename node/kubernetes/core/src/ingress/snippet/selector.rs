//! The requests that an `if` or a `location` of a snippet is about.

use std::cmp::Reverse;

use graticule_node_policy::policy::is_managed_header;

use crate::ingress::backend::token;
use crate::ingress::expressions::{self, beginning};
use crate::ingress::variables::header_of;
use crate::model::{Condition, PathMatch, Rule, Scheme, Stage};

/// The condition of an `if` or a `location`. Hosts, paths and values are given as regular expressions.
pub(super) enum Selector {
    All,
    Host { regex: String, is_negated: bool },
    Path(String, Priority),
    Scheme(Scheme),
    Method(String),
    Header(String, String),
    Parameter(String, String),
}

/// The order in which nginx looks at the parts of a snippet.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Priority {
    Statement,
    ExactLocation,
    RegexLocation,
    /// Of two that match, the longer comes first.
    PrefixLocation(Reverse<String>),
}

impl Selector {
    pub(super) fn of_location(arguments: &[&str]) -> Option<Self> {
        match *arguments {
            ["=", path] => Self::path(regex("=", path)?, Priority::ExactLocation),
            [operator @ ("~" | "~*"), source] => {
                Self::path(regex(operator, source)?, Priority::RegexLocation)
            }
            [path] | ["^~", path] if path.starts_with('/') => {
                Self::path(beginning(path), Priority::PrefixLocation(Reverse(path.to_owned())))
            }
            [joined] => ["=", "~*", "~"]
                .into_iter()
                .find_map(|operator| Some([operator, joined.strip_prefix(operator)?]))
                .and_then(|arguments| Self::of_location(&arguments)),
            _ => None,
        }
    }

    pub(super) fn of_if(arguments: &[&str], differences: &mut Vec<String>) -> Option<Self> {
        let mut words = arguments.to_vec();
        let last = words.pop()?.strip_suffix(')')?;
        words.extend((!last.is_empty()).then_some(last));
        words[0] = words.first().copied()?.strip_prefix('(')?;
        let (variable, operator, value) = match words[usize::from(words[0].is_empty())..] {
            [variable] | [variable, "!=", ""] => (variable, "~", "."),
            [variable, operator, value] => (variable, operator, value),
            _ => return None,
        };
        let is_prefix = value.starts_with('^') && !value.trim_end_matches(".*").contains(['$', '*', '+']);
        if variable == "$request_uri" && !is_prefix {
            differences.push("`$request_uri` is tested without its query".to_owned());
        } else if variable.starts_with("$arg_") {
            differences
                .push("a parameter is tested after decoding, and the case of its name counts".to_owned());
        }
        match (variable, operator, value) {
            ("$host" | "$http_host", ..) => Some(Self::Host {
                regex: regex(operator.trim_start_matches('!'), value)?,
                is_negated: operator.starts_with('!'),
            }),
            ("$scheme" | "$http_x_forwarded_proto", "=" | "!=", "http" | "https") => {
                Some(Self::Scheme(if (operator == "=") == (value == "http") {
                    Scheme::Http
                } else {
                    Scheme::Https
                }))
            }
            ("$request_method", "=", _) => Some(Self::Method(token(value)?.to_ascii_uppercase())),
            // The expression may be meant for the query.
            ("$request_uri", ..)
                if !value.contains(['/', '$']) || value.contains(['=', '&']) || value.contains(r"\?") =>
            {
                None
            }
            ("$request_uri", "=", _) if value.contains('?') => None,
            ("$uri" | "$request_uri", ..) => Self::path(regex(operator, value)?, Priority::Statement),
            _ => Some(if let Some(name) = variable.strip_prefix("$arg_") {
                Self::Parameter(token(name)?.to_owned(), regex(operator, value)?)
            } else {
                let name = header_of(variable, "$http_").filter(|name| !is_managed_header(name))?;
                Self::Header(name, regex(operator, value)?)
            }),
        }
    }

    pub(super) fn path(regex: String, priority: Priority) -> Option<Self> {
        expressions::for_paths(&regex)?;
        Some(Self::Path(regex, priority))
    }

    pub(super) fn priority(&self) -> Priority {
        if let Self::Path(_, priority) = self { priority.clone() } else { Priority::Statement }
    }

    /// Limits a rule to the selected requests. Returns whether there are any, or `None` if no rule can select them.
    pub(super) fn narrow(&self, rule: &mut Rule) -> Option<bool> {
        let condition = &mut rule.condition;
        match self {
            Self::All => {}
            Self::Host { .. } if rule.host.is_any() || condition.host_labels.is_some() => return None,
            Self::Host { regex, is_negated } => {
                return Some(expressions::is_match(regex, rule.host.as_str())? != *is_negated);
            }
            Self::Path(regex, _) => match &*condition {
                Condition { path_regex: Some(_), .. } => return None,
                Condition { path: PathMatch::Exact(path), .. } => return expressions::is_match(regex, path),
                _ => condition.path_filter = Some(regex.clone()),
            },
            Self::Scheme(scheme) => condition.scheme = Some(*scheme),
            Self::Method(method) => condition.method = Some(method.clone()),
            Self::Header(name, regex) => condition.header_regexes.push((name.clone(), regex.clone())),
            Self::Parameter(name, regex) => condition.query_regexes.push((name.clone(), regex.clone())),
        }
        // Longer paths of Ingresses are exceptions from a server's prefix.
        if let (Stage::Server, Self::Path(_, Priority::PrefixLocation(Reverse(prefix)))) =
            (condition.stage, self)
        {
            condition.stage = Stage::Location;
            condition.written_path = Some(prefix.clone());
        }
        Some(true)
    }
}

fn regex(operator: &str, value: &str) -> Option<String> {
    let source = match operator {
        "=" if !value.contains('$') => format!("{}$", beginning(value)),
        "~" => value.to_owned(),
        "~*" => format!("(?i){value}"),
        _ => return None,
    };
    expressions::compile(&source)?;
    Some(source)
}
