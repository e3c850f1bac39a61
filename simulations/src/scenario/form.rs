//! How values are written. A [`Form`] is the JSON schema of a value with the function that reads it; a
//! [`Key`] adds what applies if the value is absent.

use std::borrow::Cow;

use graticule_node_reader::diagnostics::Located;
use graticule_node_reader::table_reader::{self, entries};
use graticule_node_reader::toml_tree::{Entry, Node, Value};
use graticule_node_reader::value_readers;
use serde_json::{Value as Json, json};

use super::context::{Context, entry};
use super::table::{Kinds, Table, Written};

/// How a value is written.
pub(super) struct Form<T> {
    pub(super) schema: Box<dyn Fn() -> Json>,
    /// Reads the value. Reports it and returns `None` if it is invalid.
    pub(super) read: Box<Read<T>>,
}

type Read<T> = dyn Fn(&Context<'_>, &Node) -> Option<T>;

impl<T: 'static> Form<T> {
    pub(super) fn new(
        schema: impl Fn() -> Json + 'static,
        read: impl Fn(&Context<'_>, &Node) -> Option<T> + 'static,
    ) -> Self {
        Self { schema: Box::new(schema), read: Box::new(read) }
    }

    /// Adds a keyword to the schema.
    pub(super) fn with(self, keyword: &'static str, value: impl Into<Json> + Copy + 'static) -> Self {
        let schema = move || {
            let mut schema = (self.schema)();
            schema[keyword] = value.into();
            schema
        };
        Self::new(schema, self.read)
    }

    /// Passes valid values on to `next`, which checks or converts them.
    pub(super) fn then<U: 'static>(
        self,
        next: impl Fn(&Context<'_>, &Node, T) -> Option<U> + 'static,
    ) -> Form<U> {
        Form::new(self.schema, move |context, node| next(context, node, (self.read)(context, node)?))
    }

    /// A key that must be present. Otherwise, the error suggests `example`, in TOML syntax.
    pub(super) fn required(self, example: impl Into<Cow<'static, str>>) -> Key<T> {
        Key::new(self, Absent::Error(example.into()))
    }

    /// A key with a default, which is read from a text without quotes.
    pub(super) fn or(self, default: &'static str) -> Key<T> {
        Key::new(self, Absent::Text(default))
    }

    /// A key that may be absent, which results in `None`, zero or an empty list.
    pub(super) fn optional<U: From<T> + Default + 'static>(self) -> Key<U> {
        Key::new(self.then(|_, _, value| Some(value.into())), Absent::Value(U::default()))
    }
}

/// A value with its location; `None` if it is invalid or missing, which has been reported.
pub(super) type Field<T> = Option<Located<T>>;

/// A key that sets a field of the same name.
pub(super) struct Key<T> {
    form: Form<T>,
    absent: Absent<T>,
    name: Option<&'static str>,
    check: fn(&Context<'_>, &Node, &Located<T>),
}

/// What applies if a key is absent.
enum Absent<T> {
    /// An error, which shows this example.
    Error(Cow<'static, str>),
    /// The same as this text.
    Text(&'static str),
    Value(T),
}

impl<T: 'static> Key<T> {
    fn new(form: Form<T>, absent: Absent<T>) -> Self {
        Self { form, absent, name: None, check: |_, _, _| () }
    }

    /// Sets a name that differs from the field's.
    pub(super) fn named(self, name: &'static str) -> Self {
        Self { name: Some(name), ..self }
    }

    /// Adds a check of a valid value that also depends on other keys of its table.
    pub(super) fn check(self, check: fn(&Context<'_>, &Node, &Located<T>)) -> Self {
        Self { check, ..self }
    }

    /// Postpones reading until the parts of the scenario that the value refers to are known.
    pub(super) fn later(self) -> Later<T> {
        Later(self)
    }

    /// Reads the value from `table`, or adds the key to the schema.
    pub(super) fn visit(self, table: &mut Table<'_>, field: &'static str, about: &str) -> Field<T> {
        let name = self.name.unwrap_or(field);
        let Some((context, node)) = table.source else {
            table.describe(name, self.schema(about), matches!(self.absent, Absent::Error(_)));
            return None;
        };
        if !table.names.contains(&name) {
            table.names.push(name);
        }
        let entry = entry(node, name);
        let value = match (entry, self.absent) {
            (Some(entry), _) => (self.form.read)(context, &entry.node),
            (None, Absent::Error(example)) => {
                context.diagnostics.missing(node.location, name, &example);
                None
            }
            (None, Absent::Text(text)) => (self.form.read)(
                context,
                &Node { location: node.location, value: Value::Loose(text.to_owned()) },
            ),
            (None, Absent::Value(value)) => Some(value),
        };
        let found =
            Located { value: value?, location: entry.map_or(node.location, |entry| entry.node.location) };
        (self.check)(context, node, &found);
        Some(found)
    }

    /// Returns the value's schema. Its description also states the form and the default.
    fn schema(&self, about: &str) -> Json {
        let mut schema = (self.form.schema)();
        let mut description = vec![about.trim().to_owned()];
        description.extend(schema["description"].as_str().map(str::to_owned));
        if let Absent::Text(text) = self.absent {
            let default: Json = serde_json::from_str(text).unwrap_or_else(|_| text.into());
            description.push(format!("The default is {default}."));
            schema["default"] = default;
        }
        schema["description"] = description.join(" ").into();
        schema
    }
}

/// A top-level key that is read later.
pub(super) struct Later<T>(Key<T>);

impl<T: 'static> Later<T> {
    pub(super) fn visit(self, table: &mut Table<'_>, field: &'static str, about: &str) -> Field<Self> {
        if table.source.is_none() {
            self.0.visit(table, field, about);
            return None;
        }
        table.names.push(field);
        Some(Located { value: Self(self.0.named(field)), location: table.location() })
    }

    pub(super) fn read(self, context: &Context<'_>) -> Field<T> {
        self.0.visit(&mut Table::new(context, context.root), "", "")
    }
}

/// Sets a field from several keys of the same table.
pub(super) struct Flat<T>(pub(super) fn(&mut Table<'_>) -> Option<T>);

impl<T> Flat<T> {
    pub(super) fn visit(self, table: &mut Table<'_>, _field: &'static str, _about: &str) -> Field<T> {
        self.0(table).map(|value| Located { value, location: table.location() })
    }
}

/// Sets a field from the key `kind` and the keys that depend on it. Errors call it a kind of the given
/// name.
pub(super) struct Kind(pub(super) &'static str);

impl Kind {
    pub(super) fn visit<K: Kinds>(
        self,
        table: &mut Table<'_>,
        _field: &'static str,
        _about: &str,
    ) -> Field<K> {
        table.names.insert(0, "kind");
        if table.source.is_none() {
            table.describe_kinds::<K>();
            return None;
        }
        let kind = self.form::<K>();
        let kind = kind.required(format!("\"{}\"", K::KINDS[0].0)).visit(table, "kind", "")?;
        table.kind = Some(kind.value);
        K::visit(kind.value, table).map(|value| Located { value, location: kind.location })
    }

    /// Returns the form of the key `kind`, which is the name of one of the kinds.
    fn form<K: Kinds>(self) -> Form<&'static str> {
        let names = || K::KINDS.iter().map(|(name, _)| *name);
        let text = Form::new(
            || json!({ "type": "string" }),
            |context, node| value_readers::text(context.diagnostics, node),
        );
        text.then(move |context, node, written| {
            let known = names().find(|name| *name == written);
            if known.is_none() {
                let what = format!("kind of {}", self.0);
                context.diagnostics.unknown(node.location, &what, &written, names());
            }
            known
        })
    }
}

/// A table with fixed keys.
pub(super) fn table<T: Written>() -> Form<T> {
    Form::new(
        || Table::described::<T>().schema(),
        |context, node| {
            entries(context.diagnostics, node)?;
            let mut table = Table::new(context, node);
            let value = T::visit(&mut table);
            table.refuse_others::<T>();
            value
        },
    )
}

/// Tables with names that the author chooses. `read` checks the name and receives `None` for an invalid
/// table. Only valid ones are returned.
pub(super) fn named<T: Written, U: 'static>(
    read: fn(&Context<'_>, &Entry, Option<T>) -> Option<U>,
) -> Form<Vec<U>> {
    let table = table::<T>();
    let schema = move || json!({ "type": "object", "additionalProperties": (table.schema)() });
    Form::new(schema, move |context, node| {
        let written = entries(context.diagnostics, node)?;
        if let Some(over) = written.get(TABLES_MAX) {
            context.diagnostics.error(over.location, format!("more than {TABLES_MAX} of these"));
        }
        let read = |entry: &Entry| read(context, entry, (table.read)(context, &entry.node));
        Some(written.iter().take(TABLES_MAX).filter_map(read).collect())
    })
}

/// An array of at most `max` tables `[[name]]`. Only valid ones are returned.
pub(super) fn tables<T: Written>(name: &'static str, max: usize) -> Form<Vec<T>> {
    let table = table::<T>();
    let schema = move || json!({ "type": "array", "maxItems": max, "items": (table.schema)() });
    Form::new(schema, move |context, node| {
        if node.as_table().is_some() {
            let message = format!("there may be several of `{name}`");
            context.diagnostics.error_with(node.location, message, format!("write `[[{name}]]`"));
            return None;
        }
        let nodes = table_reader::tables(context.diagnostics, node, max)?;
        Some(nodes.into_iter().filter_map(|node| (table.read)(context, node)).collect())
    })
}

/// Maximum number of loads, of faults, and of objectives in one scenario.
pub(super) const TABLES_MAX: usize = 1_000;
