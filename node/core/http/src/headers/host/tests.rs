//! Tests of the requested host, in every form that clients send.

use http::header::{HOST, HeaderValue};
use http::request::{Parts, Request};
use proptest::prelude::*;

use super::*;

fn request(version: Version, target: &str, hosts: &[&str]) -> Parts {
    let mut request = Request::builder().version(version).uri(target);
    for host in hosts {
        request = request.header(HOST, HeaderValue::from_bytes(host.as_bytes()).unwrap());
    }
    request.body(()).unwrap().into_parts().0
}

fn request_host(parts: &Parts) -> Result<Host, Reason> {
    let target = parts.uri.clone().into_parts();
    let headers = Headers::from(&parts.headers);
    super::request_host(&parts.method, &target, parts.version, &headers, &RecentHosts::default())
}

fn name(target: &str, hosts: &[&str]) -> Result<String, Reason> {
    request_host(&request(Version::HTTP_11, target, hosts)).map(|host| host.name().to_owned())
}

#[test]
fn name_is_in_lower_case_without_port_and_final_dot() {
    for written in [
        "shop.example",
        "Shop.EXAMPLE",
        "shop.example:8443",
        "SHOP.example.",
        "shop.example.:80",
        "shop.example:",
    ] {
        assert_eq!(name("/", &[written]), Ok("shop.example".into()), "{written}");
    }
    assert_eq!(name("/", &["192.0.2.1:80"]), Ok("192.0.2.1".into()));
    assert_eq!(name("/", &["localhost"]), Ok("localhost".into()));
}

#[test]
fn authority_is_unchanged() {
    let host = request_host(&request(Version::HTTP_11, "/", &["Shop.Example:8443"])).unwrap();
    assert_eq!(host.authority().as_str(), "Shop.Example:8443");
}

#[test]
fn ipv6_literals_are_normalized() {
    for written in ["[2001:db8::1]", "[2001:DB8:0:0::1]:443"] {
        assert_eq!(name("/", &[written]), Ok("[2001:db8::1]".into()), "{written}");
    }
    assert_eq!(
        name("/", &["[::FFFF:192.0.2.1]:80"]),
        Ok("192.0.2.1".into()),
        "an IPv4-mapped address is written as IPv4"
    );
}

#[test]
fn http_1_1_requires_exactly_one_host() {
    assert_eq!(name("/", &[]), Err(Reason::BadRequest));
    assert_eq!(name("/", &["a.example", "a.example"]), Err(Reason::BadRequest));
    assert_eq!(name("http://a.example/", &[]), Err(Reason::BadRequest));
    assert_eq!(name("http://a.example/", &["a.example", "b.example"]), Err(Reason::BadRequest));
}

#[test]
fn absolute_target_takes_precedence_over_the_header() {
    assert_eq!(name("http://A.example:80/x", &["b.example"]), Ok("a.example".into()));
    let host = request_host(&request(Version::HTTP_11, "http://a.example:80/x", &["b.example"])).unwrap();
    assert_eq!(host.authority().as_str(), "a.example:80");
    assert_eq!(name("ftp://a.example/", &["a.example"]), Err(Reason::BadRequest));
}

#[test]
fn bare_host_is_not_a_valid_target() {
    assert_eq!(name("a.example", &["b.example"]), Err(Reason::BadRequest));
    assert_eq!(name("a.example:80", &["a.example"]), Err(Reason::BadRequest));
}

#[test]
fn http_1_0_request_may_omit_the_host() {
    let host = |target, hosts: &[&str]| {
        request_host(&request(Version::HTTP_10, target, hosts)).map(|host| host.name().to_owned())
    };
    assert_eq!(host("http://a.example/", &[]), Ok("a.example".into()));
    assert_eq!(host("/", &["a.example"]), Ok("a.example".into()));
    assert_eq!(host("/", &[]), Ok(String::new()));
    assert_eq!(host("/", &[""]), Ok(String::new()));
    assert_eq!(host("/", &["a.example", "a.example"]), Err(Reason::BadRequest));
    let unnamed = request_host(&request(Version::HTTP_10, "/", &[])).unwrap();
    assert_eq!(unnamed.authority().as_str(), "localhost", "HTTP/1.1 backends require a host");
}

#[test]
fn host_must_match_the_target_in_http_2() {
    let host =
        |hosts: &[&str]| request_host(&request(Version::HTTP_2, "https://a.example/", hosts)).map(|_| ());
    assert_eq!(host(&[]), Ok(()));
    assert_eq!(host(&["A.example"]), Ok(()));
    assert_eq!(host(&["b.example"]), Err(Reason::BadRequest));
    assert_eq!(host(&["a.example:1"]), Err(Reason::BadRequest));
}

#[test]
fn default_port_in_host_or_target_is_equivalent_to_none() {
    let host = |target, header| request_host(&request(Version::HTTP_2, target, &[header])).map(|_| ());
    for (target, header) in [
        ("https://a.example/", "a.example:443"),
        ("https://a.example:443/", "A.example."),
        ("http://a.example/", "a.example:80"),
        ("http://a.example:80/", "a.example:"),
    ] {
        assert_eq!(host(target, header), Ok(()), "{target} {header}");
    }
    assert_eq!(host("https://a.example/", "a.example:80"), Err(Reason::BadRequest));
    assert_eq!(host("http://a.example/", "a.example:443"), Err(Reason::BadRequest));
}

#[test]
fn invalid_hosts_are_rejected() {
    let long = format!("{}.example", "a".repeat(HOST_BYTES_MAX));
    for wrong in [
        "",
        " ",
        ".",
        "..",
        "a..b",
        ".a",
        "user@a.example",
        "user:pw@a.example",
        "@a.example",
        "a.example/",
        "a b",
        "a,b",
        "a.example:x",
        "a.example:65536",
        "a.example:80:80",
        "[::1",
        "::1",
        "[::1]x",
        "[::1]:x",
        "[fe80::1%25eth0]",
        "[192.0.2.1]",
        "[]",
        "*.example",
        "a%2eexample",
        "a.example#",
        "a.example?",
        "\u{e9}.example",
        &long,
    ] {
        assert_eq!(name("/", &[wrong]), Err(Reason::BadRequest), "{wrong:?}");
    }
    assert_eq!(name("http://user@a.example/", &["a.example"]), Err(Reason::BadRequest));
}

#[test]
fn length_limit_of_names_is_exact() {
    let longest = format!("{}.b", "a".repeat(HOST_BYTES_MAX - 2));
    assert_eq!(name("/", &[&longest]), Ok(longest.clone()));
    assert_eq!(name("/", &[&format!("{longest}c")]), Err(Reason::BadRequest));
}

#[test]
fn connect_is_not_supported() {
    let mut connect = request(Version::HTTP_11, "a.example:443", &["a.example:443"]);
    connect.method = Method::CONNECT;
    assert_eq!(request_host(&connect), Err(Reason::NotSupported));
}

proptest! {
    #[test]
    fn name_is_the_host_in_lower_case(labels in prop::collection::vec("[A-Za-z0-9_-]{1,20}", 1..6), port in prop::option::of(any::<u16>())) {
        let host = labels.join(".");
        let written = port.map_or(host.clone(), |port| format!("{host}:{port}"));
        prop_assert_eq!(name("/", &[&written]), Ok(host.to_ascii_lowercase()));
    }

    #[test]
    fn arbitrary_hosts_do_not_panic_and_names_are_normalized(written in prop_oneof!["[!-~]{0,40}", "[a-z\\[\\]:.@0-9]{0,30}"]) {
        if let Ok(name) = name("/", &[&written]) {
            prop_assert!(name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b"-_.:[]".contains(&b)));
            prop_assert!(!written.contains('@'));
            prop_assert_eq!(self::name("/", &[&name]), Ok(name.clone()));
        }
    }
}
