//! The files that make nginx respond to every request with a verdict.

use std::net::SocketAddr;

use super::rule_set::{Description, MajorVersion, RuleSet};

/// How nginx runs. Paths are absolute and need no escaping.
pub(super) struct Engine {
    pub directory: String,
    pub module: String,
    pub listen: SocketAddr,
    pub workers: usize,
}

impl Engine {
    pub(super) fn nginx_conf(&self) -> String {
        include_str!("nginx.conf")
            .replace("{{directory}}", &self.directory)
            .replace("{{module}}", &self.module)
            .replace("{{listen}}", &self.listen.to_string())
            .replace("{{workers}}", &self.workers.to_string())
    }
}

/// Returns all rules as one file that ends with the verdict. With `Include`, an engine whose rule set has been
/// emptied since would start, and give every request a score of 0.
pub(super) fn rules_conf(rule_set: &RuleSet) -> Vec<u8> {
    let (paranoia, score) = match rule_set.major {
        MajorVersion::Three => ("paranoia_level", "anomaly_score"),
        MajorVersion::Four => ("blocking_paranoia_level", "blocking_inbound_anomaly_score"),
    };
    let mut skips = Vec::new();
    let mut reports = Vec::new();
    for ((id, Description { message, variable }), skip_id) in rule_set.scoring.iter().zip(SKIP_ID_MIN..) {
        let patterns = patterns(*id);
        skips.push(format!(
            "SecRule REQUEST_HEADERS:x-graticule-waf-skip \"@rx \\b(?:{patterns})\\b\" \
             \"id:{skip_id},phase:1,pass,nolog,ctl:ruleRemoveById={id}\""
        ));
        let variable = variable.as_deref().unwrap_or("%{MATCHED_VAR_NAME}");
        // Without its quotes, the value of `setvar` would extend into the next line.
        reports.push(format!(
            "SecRuleUpdateActionById {id} \"setvar:'tx.graticule_ids=%{{tx.graticule_ids}}_{id}',\
             setvar:'tx.graticule_match_{id}={id}|{message}|{variable}'\""
        ));
    }
    let setup_version: String = rule_set.version.chars().filter(char::is_ascii_digit).collect();

    let mut contents = include_str!("setup.conf")
        .replace("{{version}}", &rule_set.version)
        .replace("{{setup_version}}", &setup_version)
        .replace("{{paranoia}}", paranoia)
        .replace("{{skips}}", &skips.join("\n"))
        .into_bytes();
    for file in &rule_set.files {
        contents.extend(format!("\n\n# From {}\n", file.name.escape_debug()).as_bytes());
        let lines = file.contents.split_inclusive(|byte| *byte == b'\n');
        contents.extend(lines.filter(|line| !exempts_xml_attributes(line)).flat_map(corrected));
    }
    let known: Vec<_> = rule_set.scoring.keys().map(u32::to_string).collect();
    let verdict = include_str!("verdict.conf")
        .replace("{{reports}}", &reports.join("\n"))
        .replace("{{score}}", score)
        .replace("{{known}}", &known.join("_"));
    contents.extend(b"\n\n");
    contents.extend(verdict.as_bytes());
    contents
}

/// Returns the words of `x-graticule-waf-skip` that cover a rule: its id, with `x` for any of its last digits.
fn patterns(id: u32) -> String {
    let digits = id.to_string();
    let pattern = |kept: usize| format!("{}{}", &digits[..kept], "x".repeat(digits.len() - kept));
    (1..=digits.len()).rev().map(pattern).collect::<Vec<_>>().join("|")
}

/// Corrects two patterns of CRS 3 that match ordinary text, as CRS 4 has done.
///
/// One counts special characters with a class that has three quotes. The engine reads it as bytes, which many letters of
/// other scripts contain too. The other takes a line that ends like `forget it` for a request of HTTP/0.9.
fn corrected(line: &[u8]) -> Vec<u8> {
    match str::from_utf8(line) {
        Ok(text) if text.starts_with("SecRule ") => text
            .replace("´’‘", "")
            .replace(r"[^\s]*(?:\s+http\/\d|[\r\n])", r"[^\s]*\s+http\/\d")
            .into_bytes(),
        _ => line.to_vec(),
    }
}

/// CRS 4.25.1 has such actions, which Debian's engine cannot parse. Without them, attributes are inspected.
fn exempts_xml_attributes(line: &[u8]) -> bool {
    let line = line.trim_ascii();
    line.starts_with(b"ctl:ruleRemoveTargetByTag=") && line.ends_with(b";XML://@*,\\")
}

/// Above the ids in the templates, which are above those of CRS and its plugins.
const SKIP_ID_MIN: u32 = 84_801_000;
