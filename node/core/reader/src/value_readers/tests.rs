//! Tests of the readers of values, and of what their errors state as expected.

use graticule_gossip_core::RegionName;
use proptest::prelude::*;

use super::*;
use crate::source_text::Text;
use crate::toml_tree::parse;

/// Reads the value of `written` (TOML), and returns the messages.
fn read<T>(written: &str, form: impl Fn(&Diagnostics, &Node) -> Option<T>) -> (Option<T>, Vec<String>) {
    let diagnostics = Diagnostics::new("x.toml");
    let root = parse(&Text::new(&format!("x = {written}\n")), &diagnostics).unwrap();
    let value = form(&diagnostics, &root.as_table().unwrap()[0].node);
    (value, diagnostics.into_diagnostics().iter().map(|found| found.message.clone()).collect())
}

fn refused<T>(written: &str, form: impl Fn(&Diagnostics, &Node) -> Option<T>) -> String {
    let (value, messages) = read(written, form);
    assert!(value.is_none(), "{written}");
    assert_eq!(messages.len(), 1, "{written}: {messages:?}");
    messages[0].clone()
}

/// Returns the help for `written`, if there is any.
fn help<T>(written: &str, form: impl Fn(&Diagnostics, &Node) -> Option<T>) -> Option<String> {
    let diagnostics = Diagnostics::new("x.toml");
    let root = parse(&Text::new(&format!("x = {written}\n")), &diagnostics).unwrap();
    assert!(form(&diagnostics, &root.as_table().unwrap()[0].node).is_none(), "{written}");
    diagnostics.into_diagnostics().remove(0).help
}

#[test]
fn strings() {
    assert_eq!(read("\"a\"", text).0.as_deref(), Some("a"));
    assert_eq!(refused("1", text), "expected a string, found 1");
    assert_eq!(refused("[]", text), "expected a string, found a list");
    let long = format!("\"{}\"", "a".repeat(TEXT_BYTES_MAX + 1));
    assert_eq!(refused(&long, text), "a string of more than 4096 bytes");
}

#[test]
fn names() {
    assert_eq!(read("\"eu-1\"", parsed::<RegionName>).0.unwrap().as_str(), "eu-1");
    assert!(refused("\"EU\"", parsed::<RegionName>).starts_with("`EU` is no name: expected 1 to 63"));
    let address = || expecting::<std::net::SocketAddr>("an address with port");
    assert_eq!(read("\"[::1]:80\"", address()).0, Some("[::1]:80".parse().unwrap()));
    assert_eq!(refused("\"localhost\"", address()), "expected an address with port, found `localhost`");
}

#[test]
fn country_codes() {
    assert_eq!(read("\"DE\"", country).0.unwrap().as_str(), "DE");
    assert_eq!(refused("\"de\"", country), "`de` is no country code of ISO 3166-1");
    assert_eq!(
        read("\"XX\"", country),
        (Some("XX".parse().unwrap()), vec!["no country has the code `XX`".to_owned()])
    );
    assert_eq!(refused("\"XX\"", assigned_country), "no country has the code `XX`");
    assert_eq!(read("\"XK\"", assigned_country).1, [""; 0]);
    assert_eq!(intended_country("de").as_deref(), Some("DE"));
    assert_eq!(intended_country("UK").as_deref(), Some("GB"));
    assert_eq!(intended_country("DE"), None);
    assert_eq!(intended_country("deu"), None);
}

#[test]
fn integers() {
    let form = || integer(1..=64);
    assert_eq!(read("64", form()).0, Some(64));
    assert_eq!(refused("0", form()), "expected an integer from 1 to 64, found 0");
    assert_eq!(refused("65", form()), "expected an integer from 1 to 64, found 65");
    assert_eq!(refused("\"4\"", form()), "expected an integer from 1 to 64, found \"4\"");
    assert_eq!(read("4.0", form()).0, Some(4));
    assert_eq!(refused("4.5", form()), "expected an integer from 1 to 64, found 4.5");
    let huge = refused("99999999999999999999", form());
    assert_eq!(huge, "expected an integer from 1 to 64, found an integer that does not fit");
}

#[test]
fn numbers() {
    let form = || number(-90.0..=90.0);
    assert_eq!(read("50.1", form()).0, Some(50.1));
    assert_eq!(read("50", form()).0, Some(50.0));
    assert_eq!(refused("90.5", form()), "expected a number from -90 to 90, found 90.5");
    assert_eq!(refused("nan", form()), "expected a number from -90 to 90, found NaN");
}

#[test]
fn words() {
    let form = || one_of(&[("refuse", 1), ("home", 2)]);
    assert_eq!(read("\"home\"", form()).0, Some(2));
    assert_eq!(refused("\"away\"", form()), "expected one of `refuse`, `home`, found `away`");
    assert_eq!(refused("true", form()), "expected one of `refuse`, `home`, found true");
    assert_eq!(help("\"refused\"", form()).as_deref(), Some("did you mean `refuse`?"));
    assert_eq!(help("\"away\"", form()), None);
    assert_eq!(read("true", boolean).0, Some(true));
    assert_eq!(refused("\"yes\"", boolean), "expected true or false, found \"yes\"");
}

#[test]
fn durations() {
    let form = || duration(Duration::from_millis(10)..=Duration::from_hours(1));
    assert_eq!(read("\"250ms\"", form()).0, Some(Duration::from_millis(250)));
    assert_eq!(read("\"2s\"", form()).0, Some(Duration::from_secs(2)));
    assert_eq!(read("\"1h\"", form()).0, Some(Duration::from_hours(1)));
    for wrong in
        ["\"5ms\"", "\"2h\"", "\"1.5s\"", "\"s\"", "\"2\"", "\"2 s\"", "2", "\"99999999999999999999h\""]
    {
        let message = refused(wrong, form());
        assert!(message.starts_with("expected a duration from \"10ms\" to \"1h\", found "), "{message}");
    }
}

#[test]
fn duration_has_days_and_several_units_in_descending_order() {
    for (written, millis) in
        [("7d", 604_800_000), ("1h30m", 5_400_000), ("1d2h3m4s5ms", 93_784_005), ("1m90s", 150_000)]
    {
        assert_eq!(parse_duration(written), Some(Duration::from_millis(millis)), "{written}");
    }
    for wrong in ["", "d", "30m1h", "1h1h", "1h30", "1h 30m", "h30m", "1h-5m", "213503982334d23h"] {
        assert_eq!(parse_duration(wrong), None, "{wrong}");
    }
}

#[test]
fn size_is_a_number_of_bytes_or_has_a_unit() {
    let form = || size(1..=1_u32 << 30);
    for (written, bytes) in [
        ("512", 512),
        ("'512B'", 512),
        ("'256MiB'", 268_435_456),
        ("'1 GiB'", 1 << 30),
        ("'10kB'", 10_000),
        ("'2MB'", 2_000_000),
    ] {
        assert_eq!(read(written, form()).0, Some(bytes), "{written}");
    }
    for wrong in ["0", "-1", "'2GiB'", "'1.5MiB'", "'1M'", "'1Mb'", "'MiB'", "'512'", "'99999999999TiB'"] {
        let message = refused(wrong, form());
        assert!(
            message.starts_with("expected an integer from 1 to 1073741824 (bytes), or a size"),
            "{message}"
        );
    }
}

#[test]
fn malformed_duration_is_reported_with_an_example() {
    let up_to = |most| duration(Duration::ZERO..=most);
    for written in ["\"2.5s\"", "\"60sec\"", "\"-10s\"", "60"] {
        assert_eq!(
            help(written, up_to(Duration::from_hours(1))).as_deref(),
            Some("write a whole number and `ms`, `s`, `m`, `h` or `d`, such as \"90s\"")
        );
    }
    // The example is within the range.
    assert!(help("5", up_to(Duration::from_secs(1))).unwrap().ends_with("such as \"1s\""));
    assert_eq!(help("\"2h\"", up_to(Duration::from_hours(1))), None);
    let message = refused("\"2s\"", up_to(Duration::from_secs(1)));
    assert_eq!(message, "expected a duration from \"0s\" to \"1s\", found \"2s\"");
}

#[test]
fn invalid_items_of_a_list_are_omitted() {
    let (value, messages) = read("[1, \"x\", 3, 4]", list(3, integer(1..=9)));
    let values: Vec<i64> = value.unwrap().into_iter().map(|at| at.value).collect();
    assert_eq!(values, [1, 3]);
    assert_eq!(messages, ["expected an integer from 1 to 9, found \"x\"", "more than 3 items"]);
    assert_eq!(refused("1", list(3, boolean)), "expected a list, found 1");
    assert_eq!(help("\"set:EU\"", list(3, text)).as_deref(), Some("write `[\"set:EU\"]`"));
}

#[test]
fn duplicates_are_reported() {
    let diagnostics = Diagnostics::new("x.toml");
    let at = |value| Located { value, location: crate::diagnostics::Location::Document };
    let set = distinct(&diagnostics, vec![at("b"), at("a"), at("b")], |text| text);
    assert_eq!(set.into_iter().collect::<Vec<_>>(), ["a", "b"]);
    assert_eq!(diagnostics.into_diagnostics()[0].message, "`b` is written twice");
}

proptest! {
    #[test]
    fn displayed_duration_is_parsed_to_the_same_value(millis in 0..100_000_000u64) {
        let duration = Duration::from_millis(millis);
        prop_assert_eq!(parse_duration(&shown_duration(duration)), Some(duration));
    }

    #[test]
    fn arbitrary_text_is_a_duration_or_rejected(text in ".{0,30}") {
        if let Some(duration) = parse_duration(&text) {
            prop_assert!(duration.as_millis() > 0 || text.contains('0'));
        }
    }
}
