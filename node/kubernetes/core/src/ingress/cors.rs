//! `enable-cors` and the annotations that begin with `cors-`.

use graticule_node_policy::policy::OriginPattern;
use serde_json::{Value, json};

use super::annotations::{Annotations, items};
use super::backend::token;

/// Returns the table `cors`.
pub(super) fn read(annotations: &mut Annotations<'_>) -> Option<Value> {
    if annotations.flag("enable-cors") != Some(true) {
        annotations.skip("cors-");
        return None;
    }
    let (mut origins, invalid): (Vec<_>, Vec<_>) =
        items(annotations.text("cors-allow-origin").unwrap_or("*"))
            .partition(|origin| !origin.contains("**") && origin.parse::<OriginPattern>().is_ok());
    if !invalid.is_empty() {
        annotations.differ(format!(
            "`cors-allow-origin`: {} of its items are not origins, and are left out",
            invalid.len()
        ));
    }
    let is_any = origins.contains(&"*");
    if is_any {
        origins = vec!["*"];
    }
    let mut names = |name, default: &str| {
        let valid = |text: &str| {
            let valid =
                |name: &str| (name == "*" || token(name).is_some()).then(|| name.to_ascii_lowercase());
            let mut names: Vec<_> = items(text).map(valid).collect::<Option<_>>()?;
            names.sort();
            names.dedup();
            Some(if names.iter().any(|name| name == "*") { vec!["*".to_owned()] } else { names })
        };
        annotations
            .parsed(name, "names with commas between them", valid)
            .or_else(|| valid(default))
            .unwrap_or_default()
    };
    let methods: Vec<_> =
        names("cors-allow-methods", METHODS).iter().map(|name| name.to_ascii_uppercase()).collect();
    let headers = names("cors-allow-headers", HEADERS);
    let expose = names("cors-expose-headers", "");
    // Browsers refuse credentials where every origin is permitted.
    let credentials = annotations.flag("cors-allow-credentials").unwrap_or(true) && !is_any;
    let max_age = annotations.number("cors-max-age").unwrap_or(AGE_S_MAX).min(AGE_S_MAX);
    let cors = json!({
        "origins": origins,
        "methods": methods,
        "headers": headers,
        "expose": expose,
        "credentials": credentials,
        "max_age": format!("{max_age}s"),
    });
    (!origins.is_empty()).then_some(cors)
}

const METHODS: &str = "GET, PUT, POST, DELETE, PATCH, OPTIONS";
const HEADERS: &str = "DNT, Keep-Alive, User-Agent, X-Requested-With, If-Modified-Since, Cache-Control, Content-Type, Range, Authorization";
/// No browser keeps a response for longer.
const AGE_S_MAX: u32 = 86_400;
