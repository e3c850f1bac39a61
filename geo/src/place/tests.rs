//! Tests the syntax of places.

use proptest::prelude::*;

use super::{Label, Place, PlaceError, SetName};
use crate::testing::country;

#[test]
fn places_of_all_kinds_are_parsed() {
    assert_eq!("country:DE".parse(), Ok(Place::Country(country("DE"))));
    assert_eq!("set:EU".parse(), Ok(Place::Set("EU".parse().unwrap())));
    assert_eq!("label:gdpr.v2".parse(), Ok(Place::Label("gdpr.v2".parse().unwrap())));
    for text in ["eu-1", "region:eu-1"] {
        assert_eq!(text.parse(), Ok(Place::Region("eu-1".to_owned())));
    }
}

#[test]
fn error_explains_why_text_is_not_a_place() {
    let why = |text: &str| text.parse::<Place>().unwrap_err();
    for text in ["", "DE", "any", "region:", "region:EU", "zone:eu", "Country:DE", " set:EU"] {
        assert!(matches!(why(text), PlaceError::Kind(_)), "{text}");
        assert!(
            why(text)
                .to_string()
                .contains("expected `country:DE`, `set:EU`, `label:x` or the name of a region")
        );
    }
    assert!(matches!(why("country:Germany"), PlaceError::Country(_)));
    assert!(why("country:de").to_string().contains("such as `DE`"));
    for text in ["set:", "set:E U", "label:ü", "label:a/b", "set:a:b"] {
        assert!(matches!(why(text), PlaceError::Name(_)), "{text}");
        assert!(why(text).to_string().contains("expected 1 to 63 letters"));
    }
}

#[test]
fn names_have_at_most_63_bytes() {
    assert!("a".repeat(63).parse::<SetName>().is_ok());
    assert!("a".repeat(64).parse::<SetName>().is_err());
    let hostile = "ä".repeat(1 << 20);
    assert!(hostile.parse::<Label>().unwrap_err().to_string().len() < 400);
    assert!(hostile.parse::<Place>().unwrap_err().to_string().len() < 400);
}

#[test]
fn names_are_validated() {
    let set = str::parse::<SetName>;
    let label = str::parse::<Label>;
    assert!(set("E U").unwrap_err().to_string().contains("`E U` is no name"));
    assert!(label("").is_err());
    assert_eq!(set("EU").unwrap().as_str(), "EU");
    assert_eq!(label("gdpr").unwrap().as_str(), "gdpr");
}

proptest! {
    #[test]
    fn places_round_trip(text in "(country:[A-Z]{2}|(set|label):[A-Za-z0-9_.-]{1,63}|region:[a-z0-9-]{1,63})") {
        let place: Place = text.parse().unwrap();
        prop_assert_eq!(place.to_string(), text);
    }

    #[test]
    fn arbitrary_text_is_a_place_or_an_error(text in "((country|set|label)?:)?\\PC{0,100}") {
        match text.parse::<Place>() {
            Ok(Place::Region(name)) => prop_assert!(text.ends_with(&name)),
            Ok(place) => prop_assert_eq!(place.to_string(), text),
            Err(error) => prop_assert!(error.to_string().contains("is no ")),
        }
    }
}
