//! The names of issuers. Microsoft Entra ID has one for each of its tenants, with the same keys for all.

/// The value of `iss` that a consumer accepts.
#[derive(Debug, Clone)]
pub struct IssuerName {
    /// The name as it is written in the document.
    written: Box<str>,
    /// The name with [`PLACEHOLDER`] for the tenant, if tokens of several tenants are accepted.
    template: Option<Box<str>>,
}

impl IssuerName {
    /// Creates a name. The endpoints that all tenants share stand for a template only if `is_tenant_checked`, so that
    /// nobody admits the users of every organisation by accident.
    pub fn new(written: Box<str>, is_tenant_checked: bool) -> Self {
        let template = if Self::is_template(&written) {
            Some(written.clone())
        } else {
            is_tenant_checked.then(|| template_of_shared_endpoint(&written)).flatten()
        };
        Self { written, template }
    }

    /// Returns whether a name stands for the issuers of all tenants.
    pub(crate) fn is_template(written: &str) -> bool {
        written.contains(PLACEHOLDER)
    }

    /// Returns whether a token with these claims `iss` and `tid` is from this issuer.
    pub(crate) fn accepts(&self, issuer: &str, tenant: Option<&str>) -> bool {
        let is_exact = *self.written == *issuer && !issuer.contains(PLACEHOLDER);
        is_exact
            || self
                .template
                .as_ref()
                .zip(tenant)
                .is_some_and(|(name, tenant)| Self::names(name, tenant, issuer))
    }

    /// Returns the name as it is written in the document.
    pub(crate) fn as_str(&self) -> &str {
        &self.written
    }

    /// Returns whether it is exactly this name.
    pub fn is(&self, name: &str) -> bool {
        *self.written == *name
    }

    /// Returns whether `name`, which may be a template, is `issuer` for the tenant with this id.
    pub fn names(name: &str, tenant: &str, issuer: &str) -> bool {
        is_tenant(tenant) && name.replace(PLACEHOLDER, tenant) == issuer
    }

    /// Returns whether a discovery document that names the issuer `named` is that of the issuer `written`.
    pub(crate) fn is_discovered_as(written: &str, named: &str) -> bool {
        let tenant = || {
            let (before, after) = named.split_once(PLACEHOLDER)?;
            written.strip_prefix(before)?.strip_suffix(after)
        };
        named == written || tenant().is_some_and(is_tenant)
    }

    /// Returns the URL below which the issuer `written` has its discovery document.
    pub(crate) fn discovery_base(written: &str) -> String {
        written.trim_end_matches('/').replace(PLACEHOLDER, SHARED_ENDPOINTS[0])
    }
}

fn template_of_shared_endpoint(written: &str) -> Option<Box<str>> {
    let mut segments: Vec<_> = written.split('/').collect();
    // The scheme, an empty segment and the host come first.
    *segments.get_mut(3).filter(|first| SHARED_ENDPOINTS.contains(first))? = PLACEHOLDER;
    Some(segments.join("/").into())
}

fn is_tenant(id: &str) -> bool {
    !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

const PLACEHOLDER: &str = "{tenantid}";
const SHARED_ENDPOINTS: [&str; 2] = ["common", "organizations"];

#[cfg(test)]
mod tests {
    use super::*;

    const TEMPLATE: &str = "https://login.example/{tenantid}/v2.0";
    const COMMON: &str = "https://login.example/common/v2.0";
    const ACME: &str = "https://login.example/acme-1/v2.0";

    #[test]
    fn template_stands_for_the_tenant_that_the_token_names() {
        let name = IssuerName::new(TEMPLATE.into(), false);
        assert!(name.accepts(ACME, Some("acme-1")));
        for (issuer, tenant) in [
            (ACME, Some("other")),
            (ACME, None),
            (TEMPLATE, Some("{tenantid}")),
            ("https://login.example/a/b/v2.0", Some("a/b")),
            ("https://login.example//v2.0", Some("")),
        ] {
            assert!(!name.accepts(issuer, tenant), "{issuer} {tenant:?}");
        }
    }

    #[test]
    fn shared_endpoint_is_a_template_only_if_the_tenant_is_checked() {
        let accepts = |is_checked| IssuerName::new(COMMON.into(), is_checked).accepts(ACME, Some("acme-1"));
        assert_eq!([true, false].map(accepts), [true, false]);
    }

    #[test]
    fn discovery_may_name_the_template_of_the_issuer() {
        assert_eq!(IssuerName::discovery_base(TEMPLATE), COMMON);
        assert!(
            [TEMPLATE, COMMON, ACME].iter().all(|written| IssuerName::is_discovered_as(written, TEMPLATE))
        );
        assert!(!IssuerName::is_discovered_as(COMMON, ACME));
        assert!(!IssuerName::is_discovered_as(ACME, "{tenantid}"));
    }
}
