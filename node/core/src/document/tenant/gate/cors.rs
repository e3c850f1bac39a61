//! `cors`: the origins whose pages may call the tenant.

use std::time::Duration;

use http::HeaderName;

use crate::document::diagnostics::Diagnostics;
use crate::document::table_reader::{Key, Table, key, keys};
use crate::document::toml_tree::Node;
use crate::document::value_readers::{boolean, duration, expecting, list, parsed, values};
use crate::policy::{Cors, OriginPattern};

pub(super) fn read(diagnostics: &Diagnostics, node: &Node) -> Option<Cors> {
    let table = Table::open(diagnostics, node, KEYS)?;
    let origins = table.required("origins", list(ORIGINS_MAX, parsed::<OriginPattern>));
    let credentials = table.or("credentials", false, boolean);
    let expose: Vec<HeaderName> =
        table.or("expose", Vec::new(), values(EXPOSED_MAX, expecting("the name of a header")));
    let max_age = table.or("max_age", MAX_AGE_DEFAULT, duration(Duration::ZERO..=Duration::from_hours(24)));
    let origins = origins?.value;
    if let Some(any) = origins.iter().find(|origin| credentials && origin.value == OriginPattern::Any) {
        let message = "`*` with `credentials` would let every page act for the tenant's users";
        diagnostics.error_with(any.location, message, "list the origins, or remove `credentials`");
    }
    let expose = (!expose.is_empty())
        .then(|| expose.iter().map(HeaderName::as_str).collect::<Vec<_>>().join(", ").into());
    Some(Cors {
        origins: origins.into_iter().map(|origin| origin.value).collect(),
        credentials,
        expose,
        max_age,
    })
}

const KEYS: &[Key] = &[key("origins", "[\"https://app.example\"]"), keys("credentials expose max_age")];
const ORIGINS_MAX: usize = 256;
const EXPOSED_MAX: usize = 64;
const MAX_AGE_DEFAULT: Duration = Duration::from_mins(10);
