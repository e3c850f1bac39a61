//! Turns the annotations for `ModSecurity` with the Core Rule Set into the `waf` of a rule.

use serde_json::{Value, json};

use super::annotations::Annotations;

/// What the annotations configure.
#[derive(Default)]
struct Firewall<'r> {
    has_rule_set: bool,
    /// `None` unless the snippet sets `SecRuleEngine`.
    engine: Option<Engine>,
    skips_body: bool,
    /// Ids and ranges, as both products write them.
    skipped_rules: Vec<&'r str>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Engine {
    On,
    DetectionOnly,
    Off,
}

/// Returns the firewall of an Ingress, and closes its paths if it asks for another one.
pub(super) fn read(annotations: &mut Annotations<'_>) -> Option<Value> {
    let mut flag = |name: &str| {
        let value = crate::nginx::flag(annotations.text(name)?);
        if value.is_none() {
            annotations.close(name, "expected \"true\" or \"false\"");
        }
        value
    };
    let is_enabled = flag("enable-modsecurity");
    let mut firewall =
        Firewall { has_rule_set: flag("enable-owasp-core-rules") == Some(true), ..Firewall::default() };
    let snippet = annotations.text(SNIPPET);
    // Without this annotation, the ConfigMap of ingress-nginx may have enabled the module.
    if !is_enabled.unwrap_or(firewall.has_rule_set || snippet.is_some()) {
        return None;
    }
    annotations.skip("modsecurity-transaction-id");
    let lines = snippet.unwrap_or_default().lines().map(str::trim);
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if firewall.apply(line).is_none() {
            let directive = line.split_whitespace().next().unwrap_or_default();
            annotations.close(SNIPPET, &format!("`{directive}` is not supported in this form"));
            return None;
        }
    }
    if firewall.engine == Some(Engine::Off) {
        return None;
    }
    if !firewall.has_rule_set {
        annotations.close(
            "enable-modsecurity",
            "only the Core Rule Set is supported; add `enable-owasp-core-rules`",
        );
        return None;
    }
    if firewall.engine.is_none() {
        annotations.differ(format!(
            "the firewall only detects attacks, whatever the ConfigMap of ingress-nginx says; set `SecRuleEngine` in `{SNIPPET}`"
        ));
    }
    Some(firewall.table())
}

impl<'r> Firewall<'r> {
    /// Applies one directive of the snippet. Returns `None` if it is not understood.
    fn apply(&mut self, line: &'r str) -> Option<()> {
        let mut words = line.split_whitespace().map(|word| word.trim_matches('"'));
        let directive = words.next()?.to_ascii_lowercase();
        let arguments: Vec<_> = words.collect();
        match (directive.as_str(), arguments.join(" ").to_ascii_lowercase().as_str()) {
            ("secruleengine", "on") => self.engine = Some(Engine::On),
            ("secruleengine", "detectiononly") => self.engine = Some(Engine::DetectionOnly),
            ("secruleengine", "off") => self.engine = Some(Engine::Off),
            ("secrequestbodyaccess", state @ ("on" | "off")) => self.skips_body = state == "off",
            ("secruleremovebyid", _) if arguments.iter().all(|range| is_range(range)) => {
                self.skipped_rules.extend(arguments);
            }
            ("include", "/etc/nginx/owasp-modsecurity-crs/nginx-modsecurity.conf") => {
                self.has_rule_set = true;
            }
            ("include", "/etc/nginx/modsecurity/modsecurity.conf") | ("secresponsebodyaccess", "off") => {}
            // A backslash would continue the directive on the next line.
            (name, _) if LOGGING.iter().any(|start| name.starts_with(start)) && !line.ends_with('\\') => {}
            _ => return None,
        }
        Some(())
    }

    fn table(&self) -> Value {
        let mut table = json!({ "mode": if self.engine == Some(Engine::On) { "block" } else { "detect" } });
        if self.skips_body {
            table["body"] = false.into();
        }
        if !self.skipped_rules.is_empty() {
            let value = |range: &&str| range.parse::<u32>().map_or_else(|_| Value::from(*range), Value::from);
            table["skip_rules"] = self.skipped_rules.iter().map(value).collect();
        }
        table
    }
}

fn is_range(text: &str) -> bool {
    text.splitn(2, '-').all(|id| id.parse::<u32>().is_ok())
}

const SNIPPET: &str = "modsecurity-snippet";
/// The beginnings of the directives that decide about no request.
const LOGGING: [&str; 3] = ["secaudit", "secdebuglog", "secstatusengine"];
