//! `cors`: the origins whose pages may call the tenant.

use std::time::Duration;

use graticule_node_reader::diagnostics::{Diagnostics, Located};
use graticule_node_reader::table_reader::{Key, Table, key, keys};
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{boolean, duration, expecting, list, parsed};
use http::HeaderName;

use crate::policy::{Cors, OriginPattern};

pub(super) fn read(diagnostics: &Diagnostics, node: &Node) -> Option<Cors> {
    let table = Table::open(diagnostics, node, KEYS)?;
    let origins = table.required("origins", list(ORIGINS_MAX, parsed::<OriginPattern>));
    let credentials = table.or("credentials", false, boolean);
    let expose: Vec<Located<HeaderName>> =
        table.or("expose", Vec::new(), list(EXPOSED_MAX, expecting("the name of a header")));
    let max_age = table.or("max_age", MAX_AGE_DEFAULT, duration(Duration::ZERO..=Duration::from_hours(24)));
    let origins = origins?.value;
    if let Some(any) = origins.iter().find(|origin| credentials && origin.value == OriginPattern::Any) {
        let message = "`*` with `credentials` would let every page act for the tenant's users";
        diagnostics.error_with(any.location, message, "list the origins, or remove `credentials`");
    }
    if let Some(any) = expose.iter().find(|name| credentials && name.value == "*") {
        let message = "browsers ignore `*` in `expose` for requests with credentials";
        diagnostics.warn(any.location, message, "list the headers that pages need");
    }
    let listed =
        expose.iter().map(|name| name.value.as_str()).filter(|name| !Cors::OWN_HEADERS.contains(name));
    let expose = listed.chain(Cors::OWN_HEADERS).collect::<Vec<_>>().join(", ").into();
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::testing::{Example, assert_accepted, assert_limit, assert_rejected, gate};

    fn cors(table: &str) -> Cors {
        gate(&format!("cors = {{ {table} }}")).general.cors.as_ref().unwrap().table.clone()
    }

    #[test]
    fn only_origins_are_required() {
        let origins = vec![OriginPattern::Any];
        let expose = Cors::OWN_HEADERS.join(", ").into();
        let defaults = Cors { origins, credentials: false, expose, max_age: Duration::from_mins(10) };
        assert_eq!(cors("origins = ['*']"), defaults);
        assert_eq!(cors("origins = ['*'], expose = []"), defaults);
        assert_rejected("cors.credentials = true", "missing key `origins`");
    }

    #[test]
    fn exposed_headers_form_one_list() {
        let read = cors("origins = ['*'], expose = ['ETag', 'Retry-After', 'X-Total']");
        assert_eq!(*read.expose, format!("etag, x-total, {}", Cors::OWN_HEADERS.join(", ")));
        assert_rejected("cors = { origins = ['*'], expose = ['a, b'] }", "expected the name of a header");
    }

    #[test]
    fn exposing_all_headers_with_credentials_is_a_warning() {
        let keys = |credentials| {
            format!(
                "cors = {{ origins = ['https://a.example'], expose = ['*'], credentials = {credentials} }}"
            )
        };
        assert_accepted(&keys(false));
        assert!(Example::new(&keys(true)).loaded().warnings[0].message.contains("browsers ignore `*`"));
    }

    #[test]
    fn preflight_is_cached_for_at_most_a_day() {
        assert_eq!(cors("origins = ['*'], max_age = '0s'").max_age, Duration::ZERO);
        assert_accepted("cors = { origins = ['*'], max_age = '24h' }");
        assert_rejected("cors = { origins = ['*'], max_age = '86401s' }", "expected a duration");
    }

    #[test]
    fn credentials_are_permitted_with_subdomains_but_not_with_all_origins() {
        assert_accepted("cors = { origins = ['https://*.a.example'], credentials = true }");
        assert_rejected(
            "cors = { origins = ['https://a.example', '*'], credentials = true }",
            "`*` with `credentials`",
        );
    }

    #[test]
    fn number_of_origins_and_exposed_headers_is_limited() {
        assert_limit("cors.origins = [..]", "'https://a#.example'", 256);
        assert_limit("cors = { origins = ['*'], expose = [..] }", "'x-#'", 64);
    }
}
