//! Reads places such as `country:DE`, and suggests the intended one for common mistakes.

use graticule_geo::{Country, Place, PlaceError};
use graticule_node_reader::diagnostics::{Diagnostics, shortened};
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{intended_country, text, warn_if_unassigned};

pub(in crate::document) fn place(diagnostics: &Diagnostics, node: &Node) -> Option<Place> {
    let written = text(diagnostics, node)?;
    // `country:UK` has the form of a place, but is none.
    let suggestion = intended_place(&written);
    match (written.parse(), suggestion) {
        (Ok(Place::Country(_)), Some(help)) => {
            let message = format!("`{written}` is no country of ISO 3166-1");
            diagnostics.error_with(node.location, message, help);
            None
        }
        (Ok(place), _) => {
            if let Place::Country(country) = &place {
                warn_if_unassigned(diagnostics, node.location, *country);
            }
            Some(place)
        }
        (Err(error), help) => {
            diagnostics.error_with_optional_help(node.location, PlaceError::to_string(&error), help);
            None
        }
    }
}

/// Returns help for a text that is not a place.
fn intended_place(written: &str) -> Option<String> {
    if let Some(code) = written.strip_prefix("country:").and_then(intended_country) {
        return Some(format!("did you mean `country:{code}`?"));
    }
    match written {
        ANYWHERE => Some("`any` can stand alone in `allow`, or as a tier of `fallback`".to_owned()),
        name if name.contains(':') || name.is_empty() => None,
        name if name.parse().is_ok_and(Country::is_assigned) => {
            Some(format!("did you mean `country:{name}`?"))
        }
        name => Some(format!("say which kind of place: `set:{0}` or `label:{0}`", shortened(name))),
    }
}

/// The word for every region.
pub(in crate::document) const ANYWHERE: &str = "any";
