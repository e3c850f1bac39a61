//! Finds the requests that miss a content rule with protections, although they ask for its paths.

use http::Method;

use super::bypasses::{overlap, policy_losses};
use super::entrances::{Entrance, path_conditions};
use super::{Analysis, Limit, Wording};
use crate::policy::ContentCondition;
use crate::regex::Matches;

pub(super) fn check(analysis: &Analysis<'_>) -> Result<(), Limit> {
    for (position, rule) in analysis.gate.rules.iter().enumerate() {
        if analysis.rules[position].is_closed() && rule.refusal().is_none() {
            continue;
        }
        for earlier in 0..position {
            if let Some(path) = taken_path(analysis, earlier, position)? {
                check_earlier(analysis, earlier, position, &path)?;
            }
        }
        let methods = &rule.condition.methods;
        if rule.restricts() && methods.contains(&Method::GET) && !methods.contains(&Method::HEAD) {
            check_head(analysis, position)?;
        }
    }
    Ok(())
}

/// Returns a path for which the rule `at` takes requests from a later one, unless it is plainly an exception to that.
fn taken_path(analysis: &Analysis<'_>, at: usize, position: usize) -> Result<Option<String>, Limit> {
    let rule = &analysis.gate.rules[position];
    let (earlier, later) = (&analysis.gate.rules[at].condition, &rule.condition);
    let path = &analysis.rules[position].path;
    analysis.spend(if earlier.path_regex.is_some() { path.len() } else { 1 })?;
    if !overlap(&earlier.methods, &later.methods) {
        return Ok(None);
    }
    if !is_binding(later) {
        // Hostile clients can avoid such a condition anyway, but a crawler is meant to be refused at all paths.
        let refuses_everywhere =
            rule.refusal().is_some() && path_conditions(later) == ContentCondition::default();
        return Ok((refuses_everywhere && is_binding(earlier)).then(|| analysis.rules[at].path.clone()));
    }
    let is_prefix = earlier.path.is_none() && earlier.path_regex.is_none();
    if earlier.covers_path(path) && (is_prefix || later.path.is_some()) {
        return Ok(Some(path.clone()));
    }
    // An expression such as `/[.]git` cuts across prefixes.
    let prefix = earlier.prefix();
    let Some(regex) = later.path_regex.as_ref().filter(|_| is_prefix && rule.restricts()) else {
        return Ok(None);
    };
    if !matches!(regex.matches_after(&format!("{}/", prefix.as_str())), Matches::Undecided(_)) {
        return Ok(None);
    }
    analysis.spend(regex.charged_bytes())?;
    let below = ContentCondition { path_prefix: Some(prefix), ..path_conditions(later) };
    Ok(below.regex_example().filter(|example| later.covers_path(example)))
}

/// Returns whether a condition has only parts that a client cannot change without asking for something else.
fn is_binding(condition: &ContentCondition) -> bool {
    *condition == ContentCondition { methods: condition.methods.clone(), ..path_conditions(condition) }
}

fn check_earlier(analysis: &Analysis<'_>, at: usize, position: usize, path: &str) -> Result<(), Limit> {
    let other = Entrance::new(analysis, path, Some(at))?;
    if !other.reaches_backend(analysis) {
        return Ok(());
    }
    let protected = Entrance::new(analysis, path, Some(position))?;
    let layer = &analysis.rules[at];
    analysis.report(layer, policy_losses(analysis, &protected, &other)?, || Wording {
        location: layer.table.location,
        message: format!("this rule takes requests for `{path}` from rule {}, but lacks", position + 1),
        remedy: "move it below that rule, or give it these policies".to_owned(),
    })
}

/// Backends run their code for `GET` also for `HEAD`.
fn check_head(analysis: &Analysis<'_>, position: usize) -> Result<(), Limit> {
    let layer = &analysis.rules[position];
    let takes_head = |at: usize| {
        let condition = &analysis.gate.rules[at].condition;
        is_binding(condition) && overlap(&condition.methods, &[Method::HEAD])
    };
    let head =
        Entrance::all(analysis, &layer.path)?.into_iter().find(|other| other.rule.is_none_or(takes_head));
    let Some(head) = head.filter(|head| head.reaches_backend(analysis)) else { return Ok(()) };
    let protected = Entrance::new(analysis, &layer.path, Some(position))?;
    analysis.report(layer, policy_losses(analysis, &protected, &head)?, || Wording {
        location: layer.table.location,
        message: format!("`HEAD {}` misses this rule, and so lacks", layer.path),
        remedy: "add \"HEAD\" to `methods`".to_owned(),
    })
}
