//! Reads the name of a domain as customers type it.

use graticule_node_policy::policy::{HostPattern, HostPatternError};

/// The reason why a text is not a domain that a customer can have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display)]
pub(crate) enum DomainNameError {
    Host(HostPatternError),
    /// It is an address or a single label, or has an underscore.
    #[display(
        "expected a domain such as `www.shop.example`, not an address, a single label or a name with `_`"
    )]
    NotPublic,
}

/// Accepts capitals, a final dot, international names, and the URL of a site's first page.
pub(crate) fn parse_domain(typed: &str) -> Result<HostPattern, DomainNameError> {
    let typed = typed.trim();
    let name = match typed.split_once("://") {
        Some((scheme, rest)) if ["http", "https"].iter().any(|web| web.eq_ignore_ascii_case(scheme)) => rest,
        _ => typed,
    };
    let host: HostPattern = name.strip_suffix('/').unwrap_or(name).parse().map_err(DomainNameError::Host)?;
    // No top-level domain is a number, so this is a mistyped address.
    let is_numeric =
        host.name().rsplit('.').next().is_some_and(|last| last.bytes().all(|byte| byte.is_ascii_digit()));
    if host.is_certifiable() && !is_numeric { Ok(host) } else { Err(DomainNameError::NotPublic) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usual_spellings_are_one_domain() {
        for typed in ["B\u{fc}cher.example", " xn--bcher-kva.EXAMPLE.\n", "HTTPS://b\u{fc}cher.example/"] {
            assert_eq!(parse_domain(typed).unwrap().to_string(), "xn--bcher-kva.example", "{typed}");
        }
    }

    #[test]
    fn other_texts_are_refused_with_their_cause() {
        for (typed, cause) in [
            ("https://shop.example/cart", DomainNameError::Host(HostPatternError::Url)),
            ("shop.example:8443", DomainNameError::Host(HostPatternError::Port)),
            ("me@shop.example", DomainNameError::Host(HostPatternError::Label)),
            ("192.0.2.1", DomainNameError::NotPublic),
            ("192.0.2.300", DomainNameError::NotPublic),
            ("shop", DomainNameError::NotPublic),
        ] {
            assert_eq!(parse_domain(typed), Err(cause), "{typed}");
        }
    }
}
