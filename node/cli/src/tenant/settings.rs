//! The keys of a tenant's document on the command line.

use graticule_node_base::text::is_ambiguous_number;
use graticule_node_editing::{METADATA, Object, from_toml};
use serde_json::{Value, json};

use crate::Failure;

/// Keys of a tenant's document.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct Settings {
    /// The plan
    #[arg(long)]
    plan: Option<String>,
    /// The places where its requests may be served, such as `set:EU`, `eu-central` or `any`; they replace `allow` and `fallback`
    #[arg(long, value_name = "PLACE", value_delimiter = ',')]
    allow: Vec<String>,
    /// Its own hosts, besides those of its plan
    #[arg(long, value_delimiter = ',')]
    host: Vec<String>,
    /// Any other key, such as `budgets.rate.rate=50/s`; a value that is no TOML is a string
    #[arg(value_name = "KEY=VALUE")]
    keys: Vec<String>,
}

impl Settings {
    /// Returns a document with these keys in place of its own.
    pub(super) fn added_to(&self, mut document: Object) -> Result<Object, Failure> {
        if let Some(plan) = &self.plan {
            set(&mut document, &["plan"], plan.as_str().into());
        }
        if !self.allow.is_empty() {
            set(&mut document, &["residency", "allow"], self.allow.clone().into());
            if let Some(Value::Object(residency)) = document.get_mut("residency") {
                residency.remove("fallback");
            }
        }
        if !self.host.is_empty() {
            set(&mut document, &["match"], json!([{ "hosts": self.host }]));
        }
        for assignment in &self.keys {
            let expected = || Failure::Failed(format!("expected KEY=VALUE, found `{assignment}`"));
            let (key, written) = assignment.split_once('=').ok_or_else(expected)?;
            let parsed = from_toml(&format!("value = {written}")).ok().filter(|parsed| parsed.len() == 1);
            let value = parsed.and_then(|mut parsed| parsed.remove("value"));
            let parts = parts(key)?;
            // An id such as 007 or 1e3 must not become a number.
            let is_text = parts.len() > 1 && parts[0] == METADATA;
            if !is_text {
                numbers(written, value.is_some()).try_for_each(check_number)?;
            }
            let value = value.filter(|value| !is_text || value.is_string());
            set(&mut document, &parts, value.unwrap_or_else(|| written.into()));
        }
        Ok(document)
    }

    /// Returns the merge patch that sets these keys, and removes those of `unset`.
    pub(super) fn patch(&self, unset: &[String]) -> Result<Object, Failure> {
        let mut patch = Object::new();
        for key in unset {
            set(&mut patch, &parts(key)?, Value::Null);
        }
        let mut patch = self.added_to(patch)?;
        // An earlier fallback would go on serving the tenant in other places than those named.
        if !self.allow.is_empty()
            && let Some(Value::Object(residency)) = patch.get_mut("residency")
        {
            residency.entry("fallback").or_insert(Value::Null);
        }
        Ok(patch)
    }
}

/// Refuses a number such as `1.000`, which many people write for a thousand.
pub(super) fn check_number(written: &str) -> Result<(), Failure> {
    if !is_ambiguous_number(written) {
        return Ok(());
    }
    let (thousands, fraction) =
        (written.replace('.', ""), written.trim_end_matches('0').trim_end_matches('.'));
    Err(Failure::Failed(format!("`{written}` is ambiguous; write {thousands} or {fraction}")))
}

/// Returns the words of a value that can be numbers: in TOML those outside strings, and otherwise the size of a quota.
fn numbers(written: &str, is_toml: bool) -> impl Iterator<Item = &str> {
    let bare = if is_toml { written } else { written.split_once('/').map_or("", |(size, _)| size) };
    bare.split(['"', '\'']).step_by(2).flat_map(|part| part.split([' ', ',', '=', '[', ']', '{', '}']))
}

/// Splits a dotted key, in which a part with dots has quotes as in TOML.
fn parts(key: &str) -> Result<Vec<String>, Failure> {
    let invalid = || Failure::Failed(format!("expected a key such as `budgets.rate.rate`, found `{key}`"));
    let mut table = from_toml(&format!("key.{key} = 0")).map_err(|_| invalid())?.remove("key");
    let mut parts = Vec::new();
    while let Some(Value::Object(inner)) = table {
        let (part, rest) = inner.into_iter().next().ok_or_else(invalid)?;
        parts.push(part);
        table = Some(rest);
    }
    Ok(parts)
}

fn set(table: &mut Object, key: &[impl AsRef<str>], value: Value) {
    let Some((first, rest)) = key.split_first() else { return };
    let first = first.as_ref();
    if rest.is_empty() {
        table.insert(first.to_owned(), value);
        return;
    }
    let mut inner = match table.remove(first) {
        Some(Value::Object(inner)) => inner,
        _ => Object::new(),
    };
    set(&mut inner, rest, value);
    table.insert(first.to_owned(), Value::Object(inner));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_and_assignments_become_one_patch() {
        let keys = ["budgets.rate.rate=50/s", "budgets.rate.burst=5", "consumers.\"a.b\".scopes=['x']"];
        let settings = Settings {
            plan: Some("pro".to_owned()),
            allow: vec!["set:EU".to_owned()],
            host: Vec::new(),
            keys: keys.map(str::to_owned).into(),
        };
        let expected = json!({
            "plan": "pro",
            "residency": { "allow": ["set:EU"], "deny": null, "fallback": null },
            "budgets": { "rate": { "rate": "50/s", "burst": 5 } },
            "consumers": { "a.b": { "scopes": ["x"] } },
        });
        assert_eq!(Value::Object(settings.patch(&["residency.deny".to_owned()]).unwrap()), expected);
    }

    #[test]
    fn allow_replaces_the_fallback_unless_one_is_assigned() {
        let mut settings = Settings { allow: vec!["country:DE".to_owned()], ..Settings::default() };
        let file =
            from_toml("residency = { allow = ['set:EU'], fallback = [['any']], receive = 'any' }").unwrap();
        let expected = json!({ "allow": ["country:DE"], "receive": "any" });
        assert_eq!(settings.added_to(file).unwrap()["residency"], expected);
        settings.keys.push("residency.fallback=[['country:CH']]".to_owned());
        assert_eq!(settings.patch(&[]).unwrap()["residency"]["fallback"], json!([["country:CH"]]));
    }

    #[test]
    fn metadata_stays_text() {
        let keys = ["metadata.a=1e3", "metadata.b=true", "metadata.c='x y'"].map(str::to_owned).into();
        let patch = Settings { keys, ..Settings::default() }.patch(&[]).unwrap();
        assert_eq!(patch[METADATA], json!({ "a": "1e3", "b": "true", "c": "x y" }));
    }

    #[test]
    fn assignment_needs_a_key_and_a_value() {
        for wrong in ["plan", "=x", "a..b=1"] {
            assert!(
                Settings { keys: vec![wrong.to_owned()], ..Settings::default() }.patch(&[]).is_err(),
                "{wrong}"
            );
        }
    }

    #[test]
    fn point_that_may_separate_thousands_is_refused() {
        let patch = |key: &str| Settings { keys: vec![key.to_owned()], ..Settings::default() }.patch(&[]);
        for key in
            ["values.budgets.calls=1.000", "budgets.a.quota=1.000/month", "budgets.a={ burst = 1.000 }"]
        {
            let Err(Failure::Failed(message)) = patch(key) else { panic!("{key}") };
            assert_eq!(message, "`1.000` is ambiguous; write 1000 or 1");
        }
        for key in ["values.budgets.cost=25.50", "metadata.version=1.000", "a='1.000'", "a=/v/1.000"] {
            assert!(patch(key).is_ok(), "{key}");
        }
    }
}
