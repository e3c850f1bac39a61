//! Reads country codes, and suggests the intended one for common mistakes.

use graticule_geo::Country;

use super::{borrowed_text, parsed};
use crate::diagnostics::{Diagnostics, Location, shortened};
use crate::toml_tree::Node;

/// Reads a country code. Warns if no country has it.
pub fn country(diagnostics: &Diagnostics, node: &Node) -> Option<Country> {
    country_code(diagnostics, node)
        .inspect(|country| warn_if_unassigned(diagnostics, node.location, *country))
}

/// Reads a country code. Reports an error if no country has it.
pub fn assigned_country(diagnostics: &Diagnostics, node: &Node) -> Option<Country> {
    let country = country_code(diagnostics, node)?;
    if country.is_assigned() {
        return Some(country);
    }
    diagnostics.error_with(node.location, format!("no country has the code `{country}`"), SEE_CODES);
    None
}

fn country_code(diagnostics: &Diagnostics, node: &Node) -> Option<Country> {
    let text = borrowed_text(diagnostics, node)?;
    if let Some(code) = intended_country(text) {
        let message = format!("`{}` is no country code of ISO 3166-1", shortened(text));
        diagnostics.error_with(node.location, message, format!("did you mean `{code}`?"));
        return None;
    }
    parsed(diagnostics, node)
}

/// Warns about a code that no country has, because a rule for it matches no client.
pub fn warn_if_unassigned(diagnostics: &Diagnostics, location: Location, country: Country) {
    if !country.is_assigned() {
        let message = format!("no country has the code `{country}`");
        diagnostics.warn(location, message, SEE_CODES);
    }
}

/// Returns the code that was probably meant: for codes that the EU uses and ISO does not, and for
/// lower-case letters.
pub fn intended_country(text: &str) -> Option<String> {
    match text.to_ascii_uppercase().as_str() {
        "UK" => Some("GB".to_owned()),
        "EL" => Some("GR".to_owned()),
        upper => (upper != text && upper.parse::<Country>().is_ok()).then(|| upper.to_owned()),
    }
}

const SEE_CODES: &str = "see ISO 3166-1 for the codes of countries";
