//! Reads the table `fields`.

use graticule_geo::Place;
use graticule_node_fields::{Action, Pointer, RULES_MAX, Rule};
use graticule_node_reader::diagnostics::{Diagnostics, Located};
use graticule_node_reader::keys;
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::{Node, Value};
use graticule_node_reader::value_readers::{
    intended_country, list, mismatch, non_empty, parsed, text, values, warn_if_unassigned,
};
use serde_json::Value as Json;

use super::{Exception, FieldRules, Fields};
use crate::digest::Canonical;
use crate::rules::consumers::grants::scopes;
use crate::rules::lifts::is_lifted;
use crate::rules::route_policy::Section;
use crate::rules::shared::canonical_text;
use crate::rules::{Consumers, Inherited, MediaTypePattern, access};

/// Returns `None` for `false`. The keys that the table lacks are those of `above`.
pub(super) fn read(section: Section<'_>, node: &Node, above: Option<&Fields>) -> Option<Fields> {
    if node.as_table().is_none() {
        if node.as_boolean() != Some(false) {
            mismatch(section.diagnostics(), node, "a table with `request` or `response`, or false");
        }
        return None;
    }
    let table = Table::open(section.diagnostics(), node, FieldKeys::KEYS)?;
    let direction = |name: &str, inherited: Option<&Inherited<FieldRules>>| {
        let mut written = inherited.cloned();
        Section { table: &table, ..section }.replace(&mut written, name, |node| {
            let own = rules(section, node)?;
            Some(match inherited {
                Some(above) => own.inherit(&above.table),
                None => own,
            })
        });
        written
    };
    let request = direction("request", above.and_then(|above| above.request.as_ref()));
    let response = direction("response", above.and_then(|above| above.response.as_ref()));
    let inherited_types = above.map_or_default(|above| above.pass_types.clone());
    let pass_types = FieldKeys::pass_types(&table).unwrap_or(inherited_types);
    let inherited_max = above.map_or(BODY_BYTES_DEFAULT, |above| above.body_bytes_max);
    let body_bytes_max = FieldKeys::body_bytes_max(&table).unwrap_or(inherited_max);
    let digest_of = |written: &Inherited<FieldRules>| Canonical::default().bytes(&written.table.digest.0);
    let digest = Canonical::of("fields 1")
        .maybe(request.as_ref().map(digest_of))
        .maybe(response.as_ref().map(digest_of))
        .set(pass_types.iter().map(|pattern| Canonical::of(&pattern.to_string())))
        .digest();
    Some(Fields { request, response, pass_types, body_bytes_max, digest })
}

fn rules(section: Section<'_>, node: &Node) -> Option<FieldRules> {
    let read = list(RULES_MAX, |diagnostics, node| rule(diagnostics, node, section.consumers));
    let written = read(section.diagnostics(), node)?;
    let locations = written.iter().map(|rule| rule.location).collect();
    let (rules, exceptions): (Vec<_>, Vec<_>) = written.into_iter().map(|rule| rule.value).unzip();
    (!rules.is_empty()).then(|| FieldRules {
        rules,
        exceptions,
        locations,
        is_lifted: is_lifted(section.table, "fields"),
        is_combined: false,
        digest: canonical_text(node).digest(),
    })
}

fn rule(diagnostics: &Diagnostics, node: &Node, consumers: &Consumers) -> Option<(Rule, Option<Exception>)> {
    let table = Table::open(diagnostics, node, RuleKeys::KEYS)?;
    let at = RuleKeys::at(&table);
    let unless = table.optional("unless", |diagnostics, node| exception(diagnostics, node, consumers));
    let mut actions =
        ["remove", "mask", "rename", "set", "keep"].into_iter().filter_map(|name| table.entry(name));
    let (Some(entry), None) = (actions.next(), actions.next()) else {
        let message = "a rule needs exactly one of `remove`, `mask`, `rename`, `set` and `keep`";
        diagnostics.error_with(node.location, message, "write one rule for each; they apply in their order");
        return None;
    };
    let action = action(diagnostics, &entry.key, &entry.node)?;
    let at = at?;
    let rule = Rule::new(at.value, action)
        .map_err(|error| diagnostics.error(at.location, error.to_string()))
        .ok()?;
    Some((rule, unless.map(|unless| unless.value)))
}

fn action(diagnostics: &Diagnostics, kind: &str, node: &Node) -> Option<Action> {
    let is_true = node.as_boolean() == Some(true);
    match kind {
        "remove" if is_true => Some(Action::Remove),
        "mask" if is_true => Some(Action::Mask { keep_last: 0 }),
        "mask" if node.as_table().is_some() => {
            let table = Table::open(diagnostics, node, MaskKeys::KEYS)?;
            Some(Action::Mask { keep_last: MaskKeys::keep_last(&table) })
        }
        "rename" => name(diagnostics, node).map(Action::Rename),
        "keep" => {
            Some(Action::Keep(values(KEPT_MEMBERS_MAX, name)(diagnostics, node)?.into_iter().collect()))
        }
        "set" => {
            let value = json(diagnostics, node)?.to_string();
            if value.len() > SET_BYTES_MAX {
                diagnostics
                    .error(node.location, format!("as JSON, this value has more than {SET_BYTES_MAX} bytes"));
                return None;
            }
            Some(Action::Set(value.into()))
        }
        _ => {
            mismatch(
                diagnostics,
                node,
                if kind == "mask" { "true, or a table such as `{ keep_last = 4 }`" } else { "true" },
            );
            None
        }
    }
}

fn name(diagnostics: &Diagnostics, node: &Node) -> Option<Box<str>> {
    let name = text(diagnostics, node)?;
    if !(1..=NAME_BYTES_MAX).contains(&name.len()) || name.contains(char::is_control) {
        mismatch(diagnostics, node, &format!("the name of a member, with 1 to {NAME_BYTES_MAX} bytes"));
        return None;
    }
    Some(name.into())
}

fn json(diagnostics: &Diagnostics, node: &Node) -> Option<Json> {
    match &node.value {
        Value::Text(text) | Value::Loose(text) => Some(text.as_str().into()),
        Value::Integer(Some(integer)) => Some((*integer).into()),
        // Digests do not tell `1.0` from `1`.
        Value::Float { value: number, .. } if number.is_finite() => {
            Some(node.as_integer().map_or(Json::from(*number), Json::from))
        }
        Value::Boolean(value) => Some((*value).into()),
        Value::List(items) => items.iter().map(|item| json(diagnostics, item)).collect(),
        Value::Table(entries) => {
            entries.iter().map(|entry| Some((entry.key.clone(), json(diagnostics, &entry.node)?))).collect()
        }
        Value::Integer(None) | Value::Float { .. } | Value::Date => {
            mismatch(diagnostics, node, "a string, a finite number, true, false, a list or a table");
            None
        }
    }
}

fn exception(diagnostics: &Diagnostics, node: &Node, consumers: &Consumers) -> Option<Exception> {
    let table = Table::open(diagnostics, node, ExceptionKeys::KEYS)?;
    if table.entries().is_empty() {
        diagnostics.error(node.location, "`unless` needs `from`, `scopes` or `consumers`");
    }
    let names = non_empty(values(ITEMS_MAX, |diagnostics, node| access::name(diagnostics, node, consumers)));
    Some(Exception {
        from: ExceptionKeys::from(&table),
        from_id: node.get("from").map_or(0, |from| canonical_text(from).digest().prefix() as u32),
        scopes: ExceptionKeys::scopes(&table),
        consumers: table.or("consumers", Vec::new(), names),
    })
}

fn place(diagnostics: &Diagnostics, node: &Node) -> Option<Place> {
    if let Some(code) = node.as_text().and_then(|text| intended_country(text.strip_prefix("country:")?)) {
        diagnostics.error_with(
            node.location,
            "this is no country of ISO 3166-1",
            format!("did you mean `country:{code}`?"),
        );
        return None;
    }
    let place = parsed::<Place>(diagnostics, node)?;
    match &place {
        Place::Country(country) => warn_if_unassigned(diagnostics, node.location, *country),
        Place::Set(_) => {}
        Place::Label(_) | Place::Region(_) => {
            let help = "write `country:DE` or `set:EU`";
            diagnostics.error_with(node.location, "clients have no labels or regions", help);
        }
    }
    Some(place)
}

keys! {
    /// The keys of `fields`.
    pub(super) struct FieldKeys;

    /// The rules for request bodies, in order.
    key request = tables(RULES_MAX, RuleKeys::KEYS).or_false();
    /// The rules for response bodies, in order.
    key response = tables(RULES_MAX, RuleKeys::KEYS).or_false();
    /// The media types that pass unedited.
    fn pass_types: Option<Vec<MediaTypePattern>> = values(ITEMS_MAX, parsed()).optional();
    /// The largest body. A route inherits it.
    fn body_bytes_max: Option<u32> = size(1..=16 << 20).optional().implied("1MiB");
}

keys! {
    /// The keys of a rule.
    struct RuleKeys;

    /// A pointer such as `/items/*/email`, or `/**/email` for any depth.
    fn at: Option<Located<Pointer>> = parsed().located().required("\"/items/*/email\"");
    /// Removes the field.
    key remove = words([true]);
    /// Hides the value.
    key mask = words([true]).also(table(MaskKeys::KEYS));
    /// The field's new name.
    key rename = text();
    /// The field's new value.
    key set = any_json();
    /// The only members that the object keeps.
    key keep = strings(KEPT_MEMBERS_MAX);
    /// The clients to which the rule does not apply.
    key unless = table(ExceptionKeys::KEYS);
}

keys! {
    /// The keys of `mask`.
    struct MaskKeys;

    /// How many characters at the end stay visible.
    fn keep_last: u8 = integer(0..=64).or(0);
}

keys! {
    /// The keys of `unless`.
    struct ExceptionKeys;

    /// The clients' countries, as `country:DE` or `set:EU`.
    fn from: Vec<Located<Place>> = list(256, string(place)).non_empty().or_default();
    /// The scopes that a client needs.
    fn scopes: Vec<Box<str>> = scopes().non_empty().or_default();
    /// The names of consumers.
    key consumers = strings(ITEMS_MAX);
}

const BODY_BYTES_DEFAULT: u32 = 1 << 20;
const SET_BYTES_MAX: usize = 4096;
const NAME_BYTES_MAX: usize = 256;
const KEPT_MEMBERS_MAX: usize = 256;
const ITEMS_MAX: usize = 64;
