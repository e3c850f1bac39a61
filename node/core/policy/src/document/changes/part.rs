//! Describes documents as trees of named parts with values, which are compared by name.

use std::collections::BTreeMap;
use std::time::Duration;

use graticule_node_reader::value_readers::shown_duration;

use super::Effect;
use super::differences::Differences;
use super::versions::{Versions, paired};

/// A part of a document, with its value as operators write it.
#[derive(Debug, Default)]
pub(super) struct Part {
    /// Empty if it has only parts of its own.
    value: String,
    parts: BTreeMap<String, Part>,
    is_permission: bool,
}

pub(super) fn value(value: &(impl ToString + ?Sized)) -> Part {
    Part { value: value.to_string(), ..Part::default() }
}

/// Creates a part whose value is a duration.
pub(super) fn duration(duration: Duration) -> Part {
    value(&shown_duration(duration))
}

impl Part {
    /// Adds a part, if there is one. Of several parts with one name, the first counts.
    pub(super) fn with(mut self, name: impl Into<String>, part: impl Into<Option<Self>>) -> Self {
        if let Some(part) = part.into() {
            self.parts.entry(name.into()).or_insert(part);
        }
        self
    }

    pub(super) fn with_all(self, parts: impl IntoIterator<Item = (String, Self)>) -> Self {
        parts.into_iter().fold(self, |all, (name, part)| all.with(name, part))
    }

    /// Marks it as a permission: something is permitted if it is added or its value changes.
    pub(super) fn permission(self) -> Self {
        Self { is_permission: true, ..self }
    }

    /// Returns how `after` differs.
    pub(super) fn differences(&self, after: &Self) -> Differences {
        let mut differences = Differences::default();
        for (name, versions) in paired(&self.parts, &after.parts) {
            match versions {
                Versions::Added(new) => differences.add(new.effect(Effect::Widens), name, &new.added()),
                Versions::Removed(old) => differences.add(old.effect(Effect::Narrows), name, "removed"),
                Versions::Both(old, new) => old.compare(new, name, &mut differences),
            }
        }
        differences
    }

    /// Adds how the later version `after` of the part `name` differs.
    fn compare(&self, after: &Self, name: &str, differences: &mut Differences) {
        if self.value != after.value {
            let predicate = format!("{} instead of {}", after.value, self.value);
            differences.add(after.effect(Effect::Widens), name, &predicate);
        }
        differences.add_part(name, self.differences(after).sentences());
    }

    /// Says that the part is new, with its value if it has one.
    fn added(&self) -> String {
        format!("{} added", self.value).trim_start().to_owned()
    }

    fn effect(&self, of_permission: Effect) -> Effect {
        if self.is_permission { of_permission } else { Effect::Neutral }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_compared_by_name_and_equal_ones_are_left_out() {
        let limits = |requests: u32| Part::default().with("requests_max", value(&requests));
        let before = Part::default()
            .with("port", value(&80))
            .with("name", value("a"))
            .with("check", Part::default())
            .with("slow_start", duration(Duration::from_secs(5)))
            .with("limits", limits(10));
        let after = Part::default()
            .with("port", value(&443))
            .with("name", value("a"))
            .with("country", value("DE").permission())
            .with("limits", limits(20));
        let differences: Vec<_> = before.differences(&after).sentences().collect();
        let texts: Vec<_> =
            differences.iter().map(|differences| (differences.effect, differences.text.as_str())).collect();
        assert_eq!(
            texts,
            [
                (Effect::Widens, "country DE added"),
                (Effect::Neutral, "port 443 instead of 80"),
                (Effect::Neutral, "check, slow_start removed"),
                (Effect::Neutral, "limits.requests_max 20 instead of 10"),
            ]
        );
    }
}
