//! Turns the path of an Ingress and its `rewrite-target` into matches and rewrites.
//!
//! The usual regular expressions become prefixes, of which a host can have many more.

use std::collections::BTreeSet;

use graticule_node_http::path;
use k8s_openapi::api::networking::v1::HTTPIngressPath;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use serde_json::{Value, json};

use super::expressions::{self, SPECIAL};
use super::variables::substitute;
use crate::model::{PathMatch, Rule};

/// What one path of an Ingress means.
#[derive(Debug, PartialEq)]
pub(super) struct Translated {
    pub(super) routes: Vec<PathRoute>,
    /// Whether nginx also matches paths whose last segment only begins like this one.
    pub(super) is_narrower: bool,
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct PathRoute {
    pub(super) path: PathMatch,
    /// The key `rewrite`.
    pub(super) rewrite: Option<Value>,
    /// The key `path_regex`, which takes the place of `path`.
    pub(super) regex: Option<String>,
    /// The path as it is written, if it is a regular expression. nginx tries the longest first.
    pub(super) written: Option<String>,
}

/// A path that cannot be translated.
#[derive(Debug, PartialEq)]
pub(super) struct Untranslatable {
    /// They match at least the requests that it does.
    pub(super) covers: Vec<PathMatch>,
    pub(super) why: &'static str,
}

/// What follows the literal beginning of a regular expression.
#[derive(Clone, Copy)]
struct Tail {
    text: &'static str,
    /// What a target ends with to keep the rest of the path.
    rests: &'static [&'static str],
    /// Whether it matches only where a segment ends.
    is_bounded: bool,
}

/// Returns the path as it is written.
pub(super) fn written(path: &HTTPIngressPath) -> &str {
    path.path.as_deref().filter(|path| !path.is_empty()).unwrap_or("/")
}

pub(super) fn is_challenge(path: &HTTPIngressPath) -> bool {
    written(path).strip_prefix(CHALLENGES).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Translates a path. `is_regex` says whether its host has regular expressions.
pub(super) fn translate(
    path: &HTTPIngressPath,
    is_regex: bool,
    target: Option<&str>,
) -> Result<Translated, Untranslatable> {
    let translated = without_regex(path, is_regex, target);
    if translated.is_err()
        && is_regex
        && path.path_type != "Exact"
        && let Some(route) = expression(path, target)
    {
        return Ok(Translated { routes: vec![route], is_narrower: false });
    }
    translated
}

/// Returns exactly what a path means to nginx on a host with regular expressions, if nodes support that.
pub(super) fn expression(path: &HTTPIngressPath, target: Option<&str>) -> Option<PathRoute> {
    let text = written(path);
    let source = format!("(?i)^{}", text.trim_start_matches('^'));
    // No normalized path has two slashes.
    let regex = if text.contains("//") { None } else { expressions::for_paths(&source) }?;
    let mut rewrite = None;
    if let Some(target) = target.filter(|target| *target != text) {
        // Groups that do not exist are empty.
        let template = substitute(target, |name| {
            let group = name.parse::<usize>().ok().filter(|group| (1..=9).contains(group))?;
            Some(if group <= regex.group_count() { format!("${group}") } else { String::new() })
        })?;
        let example = template.strip_prefix('$').map_or_else(|| template.clone(), |rest| format!("/{rest}"));
        // A final `?` drops the client's query.
        if !is_plain(&example.replace(['$', '?'], "a")) || template.ends_with('?') {
            return None;
        }
        rewrite = Some(json!({ "path": template }));
    }
    let path = PathMatch::Prefix(directory(text, true));
    Some(PathRoute { path, rewrite, regex: Some(source), written: Some(text.to_owned()) })
}

/// Returns what `ImplementationSpecific` means to nginx on other hosts: all paths that begin with the text.
pub(super) fn beginning(path: &HTTPIngressPath) -> Option<PathRoute> {
    let text = written(path);
    Some(PathRoute {
        path: PathMatch::Prefix(directory(text, false)),
        rewrite: None,
        regex: Some(expressions::beginning(&normalized(text)?)),
        written: Some(text.to_owned()),
    })
}

/// Returns whether letter case can decide which requests a path gets.
pub(super) fn has_case(path: &HTTPIngressPath) -> bool {
    !is_challenge(path) && written(path).contains(char::is_alphabetic)
}

/// Lets the longest prefix win on the hosts whose regular expressions have all become prefixes.
pub(super) fn keep_order_of_prefixes(rules: &mut [Rule]) {
    let with_regex = rules.iter().filter(|rule| rule.condition.path_regex.is_some());
    let hosts: BTreeSet<_> = with_regex.map(|rule| rule.host.clone()).collect();
    for rule in rules.iter_mut().filter(|rule| !hosts.contains(&rule.host)) {
        rule.condition.written_path = None;
    }
}

fn without_regex(
    path: &HTTPIngressPath,
    is_regex: bool,
    target: Option<&str>,
) -> Result<Translated, Untranslatable> {
    let text = written(path);
    let target = target.filter(|target| *target != text);
    let is_pattern = is_regex && path.path_type != "Exact";
    let unsupported =
        |why| Untranslatable { covers: vec![PathMatch::Prefix(directory(text, is_pattern))], why };
    let (literals, tail) = if is_pattern {
        parse(text).ok_or_else(|| unsupported("this regular expression is not supported"))?
    } else {
        (vec![text.to_owned()], PLAIN)
    };
    let literals: Option<Vec<_>> = literals.iter().map(|literal| normalized(literal)).collect();
    let literals = literals.ok_or_else(|| {
        unsupported("a path with `//`, dot segments, or signs such as `*` and `;` cannot be matched")
    })?;
    let is_exact = path.path_type == "Exact" || tail.text == "$";
    let matched =
        |literal: &String| if is_exact { PathMatch::Exact(literal.clone()) } else { prefix(literal) };
    let mut routes = Vec::new();
    for literal in &literals {
        let has_groups = literals.len() > 1 && !text.contains("(?:");
        let rewrite = target
            .map(|target| rewrite(tail, target, has_groups).ok_or("this `rewrite-target` is not supported"));
        let rewrite = rewrite
            .transpose()
            .map_err(|why| Untranslatable { covers: literals.iter().map(matched).collect(), why })?;
        // `/a` becomes `/b/`, for which backends would otherwise redirect.
        if let Some(Rewrite::Prefix { replacement, has_slash: true }) = &rewrite
            && !replacement.is_empty()
            && literal != "/"
        {
            let rewrite = Some(json!({ "path": format!("{replacement}/") }));
            routes.push(PathRoute {
                path: PathMatch::Exact(literal.trim_end_matches('/').to_owned()),
                rewrite,
                ..PathRoute::default()
            });
        }
        let rewrite = rewrite.and_then(|rewrite| match rewrite {
            Rewrite::Whole(path) => Some(json!({ "path": path })),
            Rewrite::Prefix { replacement, .. } if replacement == literal.trim_end_matches('/') => None,
            Rewrite::Prefix { replacement, .. } if replacement.is_empty() => Some(json!({ "prefix": "/" })),
            Rewrite::Prefix { replacement, .. } => Some(json!({ "prefix": replacement })),
        });
        let written = (!is_exact && is_pattern).then(|| text.to_owned());
        routes.push(PathRoute { path: matched(literal), rewrite, regex: None, written });
    }
    let is_bounded = is_exact || tail.is_bounded || path.path_type == "Prefix" && !is_pattern;
    Ok(Translated {
        routes,
        is_narrower: !is_bounded && literals.iter().any(|literal| !literal.ends_with('/')),
    })
}

/// Returns whether documents accept a path.
pub(super) fn is_plain(path: &str) -> bool {
    path.starts_with('/')
        && path.len() <= PATH_BYTES_MAX
        && path.bytes().all(|byte| byte.is_ascii_graphic() && !b";?#\"<>\\^`{|}*$".contains(&byte))
        && path::read(path).is_ok_and(|read| read.alternatives.is_empty())
        && !path.contains("//")
        && !path.split('/').any(|segment| matches!(segment, "." | ".."))
}

fn prefix(literal: &str) -> PathMatch {
    PathMatch::Prefix(if literal == "/" { literal } else { literal.trim_end_matches('/') }.to_owned())
}

/// Returns a path in the form that nodes match. nginx compares decoded paths, so it may have spaces and other letters.
fn normalized(literal: &str) -> Option<String> {
    const INVISIBLE: &AsciiSet = &CONTROLS.add(b' ');
    let encoded = utf8_percent_encode(literal, INVISIBLE).to_string();
    if is_plain(&encoded) { Some(path::read(&encoded).ok()?.path.into_owned()) } else { None }
}

/// Returns the whole segments that every match of a path begins with.
fn directory(text: &str, is_pattern: bool) -> String {
    let text = text.trim_start_matches('^');
    let mut end = if is_pattern { text.find(SPECIAL).unwrap_or(text.len()) } else { text.len() };
    if is_pattern && has_outer_alternative(text) {
        end = 0;
    } else if text[end..].starts_with(['?', '*', '{']) {
        // The letter before it is optional.
        end = text[..end].char_indices().next_back().map_or(0, |(at, _)| at);
    }
    let start = if text[end..].starts_with("(/|$)") { &format!("{}/", &text[..end]) } else { &text[..end] };
    let mut ancestors = start.rmatch_indices('/').map(|(slash, _)| start[..slash].trim_end_matches('/'));
    ancestors.find_map(normalized).unwrap_or_else(|| "/".to_owned())
}

/// Returns whether a regular expression may take requests from a prefix below its directory. nginx tries the longest first.
pub(super) fn may_take(pattern: &str, prefix: &str) -> bool {
    let text = pattern.trim_start_matches('^');
    let end = if has_outer_alternative(text) { 0 } else { text.find(SPECIAL).unwrap_or(text.len()) };
    let mut start = text[..end].to_ascii_lowercase();
    if text[end..].starts_with(['?', '*', '{']) {
        start.pop();
    }
    // A dot matches any letter.
    start.truncate(start.find('.').unwrap_or(start.len()));
    let below = format!("{prefix}/").to_ascii_lowercase();
    prefix.len() < pattern.len() && below.starts_with(&start) && !prefix.starts_with(CHALLENGES)
}

fn has_outer_alternative(pattern: &str) -> bool {
    let mut depth = 0_i32;
    pattern.chars().any(|letter| {
        depth += i32::from(letter == '(') - i32::from(letter == ')');
        letter == '|' && depth <= 0
    })
}

/// Splits a regular expression into the literal paths that it begins with, and its end.
fn parse(pattern: &str) -> Option<(Vec<String>, Tail)> {
    let pattern = pattern.strip_prefix('^').unwrap_or(pattern).replace("\\/", "/");
    TAILS.iter().find_map(|tail| {
        let is_open_ended = tail.text.contains(".*");
        let whole = if is_open_ended { pattern.strip_suffix('$').unwrap_or(&pattern) } else { &pattern };
        let start = whole.strip_suffix(tail.text)?;
        let mut literals = alternatives(if start.is_empty() { "/" } else { start })?;
        if tail.text.starts_with('/') && !start.is_empty() {
            literals.retain(|literal| !literal.ends_with('/'));
        }
        (!literals.is_empty()).then_some((literals, *tail))
    })
}

/// Returns the texts that a pattern matches, if it is literal apart from one group such as `(a|b)`.
fn alternatives(pattern: &str) -> Option<Vec<String>> {
    let Some((before, rest)) = pattern.split_once('(') else { return Some(vec![literal(pattern)?]) };
    let (group, after) = rest.split_once(')')?;
    let choices: Vec<_> = group.trim_start_matches("?:").split('|').collect();
    if !(2..=ALTERNATIVES_MAX).contains(&choices.len()) {
        return None;
    }
    choices.iter().map(|choice| literal(&format!("{before}{choice}{after}"))).collect()
}

/// A dot counts as itself, as nearly all who write one mean it.
fn literal(pattern: &str) -> Option<String> {
    let text = pattern.replace("\\.", ".").replace("\\-", "-");
    (!text.contains(SPECIAL)).then_some(text)
}

enum Rewrite {
    Whole(String),
    /// `replacement` has no slash at its end. `has_slash` says whether one follows it even if nothing else does.
    Prefix {
        replacement: String,
        has_slash: bool,
    },
}

/// nginx replaces the whole path by the target. `has_groups` says whether the literal part captures too.
fn rewrite(tail: Tail, target: &str, has_groups: bool) -> Option<Rewrite> {
    if !target.contains('$') {
        return is_plain(target).then(|| Rewrite::Whole(target.to_owned()));
    } else if has_groups {
        return None;
    } else if !tail.text.contains('(') {
        // Groups that do not exist are empty.
        let path = (1..=9).fold(target.to_owned(), |path, group| path.replace(&format!("${group}"), ""));
        return is_plain(&path).then_some(Rewrite::Whole(path));
    }
    let rests = tail.rests;
    let target = if target.starts_with('$') && rests.first()?.starts_with('/') {
        &format!("/{target}")
    } else {
        target
    };
    let (start, rest) = rests.iter().find_map(|rest| Some((target.strip_suffix(rest)?, rest)))?;
    let replacement = start.trim_end_matches('/').to_owned();
    let has_slash = rest.starts_with('/') && tail.text != "/(.*)";
    (replacement.is_empty() || is_plain(&replacement)).then_some(Rewrite::Prefix { replacement, has_slash })
}

const fn tail(text: &'static str, rests: &'static [&'static str], is_bounded: bool) -> Tail {
    Tail { text, rests, is_bounded }
}

/// Where a CA fetches the answers to its challenges.
pub(super) const CHALLENGES: &str = "/.well-known/acme-challenge";
const PLAIN: Tail = tail("", &[], false);
/// Longer ones come first.
const TAILS: [Tail; 21] = [
    tail("(?:/|$)(.*)", &["/$1"], true),
    tail("(/|$)(.*)", &["/$2", "$1$2"], true),
    tail("($|/)(.*)", &["/$2", "$1$2"], true),
    tail("/()(.*)", &["/$2", "/$1$2"], true),
    tail("(/.*|$)", &["$1"], true),
    tail("($|/.*)", &["$1"], true),
    tail("(/.*)?", &["$1"], true),
    tail("/?(.*)", &["/$1"], false),
    tail("(/|$).*", &[], true),
    tail("(/.*)", &["$1"], true),
    tail("(/|$)", &[], true),
    tail("/(.*)", &["/$1"], true),
    tail("/(.+)", &["/$1"], true),
    tail("(.*)", &["$1"], false),
    tail("/.*", &[], true),
    tail("/.+", &[], true),
    tail(".*", &[], false),
    tail("/*", &[], false),
    tail("/?", &[], false),
    tail("$", &[], true),
    PLAIN,
];
const ALTERNATIVES_MAX: usize = 16;
const PATH_BYTES_MAX: usize = 512;
