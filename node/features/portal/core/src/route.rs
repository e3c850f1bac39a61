//! The URLs of the portal, and who may use them.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// A page, file or form.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Route {
    /// Redirects to [`Route::Apis`].
    Home,
    Apis,
    /// The page of the API with this name.
    Api(String),
    /// The description of the API with this name.
    Description(String),
    Applications,
    /// The page of the application with this id.
    Application(String),
    Access,
    Keys,
    Usage,
    UsageCsv,
    Calls,
    Domains,
    Locations,
    Evidence,
    /// The browser file with this name.
    Asset(String),
    Logo,
    SignIn,
    /// Redirects to the OIDC provider.
    SignInStart,
    /// The redirect URI of OIDC.
    SignInCallback,
    /// The target of the links that the tenant API makes.
    SignInLink,
    SignedOut,
    /// A POST.
    SignOut,
    /// A POST.
    Change(Action),
}

/// The target of a form that changes applications.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    Create,
    Edit { application: String, verb: Verb },
}

/// What a form does to an existing application.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verb {
    Rename,
    Delete,
    Request,
    Cancel,
    Approve,
    Reject,
    Withdraw,
    IssueKey,
    /// Has the id of the key.
    ExpireKey(String),
    /// Has the id of the key.
    RevokeKey(String),
}

/// Why a request has no route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unrouted {
    NotFound,
    /// The path exists for the methods in `allow`, which is the value of that header.
    Method {
        allow: &'static str,
    },
}

impl Route {
    /// Returns the route for a method and a path without its query. `HEAD` counts as `GET`.
    pub fn parse(method: &str, path: &str) -> Result<Self, Unrouted> {
        let decode = |segment| percent_decode_str(segment).decode_utf8().map_err(|_| Unrouted::NotFound);
        let segments = path.strip_prefix('/').ok_or(Unrouted::NotFound)?.splitn(SEGMENTS_MAX + 1, '/');
        let decoded = segments.map(decode).collect::<Result<Vec<_>, _>>()?;
        let segments: Vec<&str> = decoded.iter().map(|segment| &**segment).collect();
        if segments.len() > 1 && segments.contains(&"") {
            return Err(Unrouted::NotFound);
        }
        match (method, Self::page(&segments), Self::form(&segments)) {
            ("GET" | "HEAD", Some(route), _) | ("POST", _, Some(route)) => Ok(route),
            (_, Some(_), Some(_)) => Err(Unrouted::Method { allow: "GET, HEAD, POST" }),
            (_, Some(_), None) => Err(Unrouted::Method { allow: "GET, HEAD" }),
            (_, None, Some(_)) => Err(Unrouted::Method { allow: "POST" }),
            (_, None, None) => Err(Unrouted::NotFound),
        }
    }

    fn page(segments: &[&str]) -> Option<Self> {
        Some(match *segments {
            [""] => Self::Home,
            ["apis"] => Self::Apis,
            ["apis", name] => Self::Api(name.to_owned()),
            ["apis", name, "openapi.json"] => Self::Description(name.to_owned()),
            ["applications"] => Self::Applications,
            ["applications", id] => Self::Application(id.to_owned()),
            ["access"] => Self::Access,
            ["keys"] => Self::Keys,
            ["usage"] => Self::Usage,
            ["usage.csv"] => Self::UsageCsv,
            ["calls"] => Self::Calls,
            ["domains"] => Self::Domains,
            ["locations"] => Self::Locations,
            ["evidence.json"] => Self::Evidence,
            ["assets", name] => Self::Asset(name.to_owned()),
            ["logo"] => Self::Logo,
            ["sign-in"] => Self::SignIn,
            ["sign-in", "start"] => Self::SignInStart,
            ["sign-in", "callback"] => Self::SignInCallback,
            ["sign-in", "link"] => Self::SignInLink,
            ["signed-out"] => Self::SignedOut,
            _ => return None,
        })
    }

    fn form(segments: &[&str]) -> Option<Self> {
        let (application, rest) = match segments {
            ["sign-out"] => return Some(Self::SignOut),
            ["applications"] => return Some(Self::Change(Action::Create)),
            ["applications", application, rest @ ..] => ((*application).to_owned(), rest),
            _ => return None,
        };
        let verb = match *rest {
            ["rename"] => Verb::Rename,
            ["delete"] => Verb::Delete,
            ["request"] => Verb::Request,
            ["cancel"] => Verb::Cancel,
            ["approve"] => Verb::Approve,
            ["reject"] => Verb::Reject,
            ["withdraw"] => Verb::Withdraw,
            ["keys"] => Verb::IssueKey,
            ["keys", key, "expire"] => Verb::ExpireKey(key.to_owned()),
            ["keys", key, "revoke"] => Verb::RevokeKey(key.to_owned()),
            _ => return None,
        };
        Some(Self::Change(Action::Edit { application, verb }))
    }

    /// Returns the path, with names percent-encoded.
    pub fn path(&self) -> String {
        let fixed = match self {
            Self::Api(name) => return format!("/apis/{}", encode(name)),
            Self::Description(name) => return format!("/apis/{}/openapi.json", encode(name)),
            Self::Application(id) => return format!("/applications/{}", encode(id)),
            Self::Asset(name) => return format!("/assets/{}", encode(name)),
            Self::Change(Action::Edit { application, verb }) => {
                return format!("/applications/{}/{}", encode(application), verb.path());
            }
            Self::Home => "/",
            Self::Apis => "/apis",
            Self::Applications | Self::Change(Action::Create) => "/applications",
            Self::Access => "/access",
            Self::Keys => "/keys",
            Self::Usage => "/usage",
            Self::UsageCsv => "/usage.csv",
            Self::Calls => "/calls",
            Self::Domains => "/domains",
            Self::Locations => "/locations",
            Self::Evidence => "/evidence.json",
            Self::Logo => "/logo",
            Self::SignIn => "/sign-in",
            Self::SignInStart => "/sign-in/start",
            Self::SignInCallback => "/sign-in/callback",
            Self::SignInLink => "/sign-in/link",
            Self::SignedOut => "/signed-out",
            Self::SignOut => "/sign-out",
        };
        fixed.to_owned()
    }

    /// Returns whether only admins may use it.
    pub fn needs_admin(&self) -> bool {
        matches!(
            self,
            Self::Access
                | Self::Domains
                | Self::Locations
                | Self::Evidence
                | Self::Change(Action::Edit { verb: Verb::Approve | Verb::Reject, .. })
        )
    }
}

impl Verb {
    /// Returns the path below that of the application.
    fn path(&self) -> String {
        let fixed = match self {
            Self::ExpireKey(key) => return format!("keys/{}/expire", encode(key)),
            Self::RevokeKey(key) => return format!("keys/{}/revoke", encode(key)),
            Self::Rename => "rename",
            Self::Delete => "delete",
            Self::Request => "request",
            Self::Cancel => "cancel",
            Self::Approve => "approve",
            Self::Reject => "reject",
            Self::Withdraw => "withdraw",
            Self::IssueKey => "keys",
        };
        fixed.to_owned()
    }
}

/// Encodes a segment of a path, or a value in a query.
pub(crate) fn encode(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}

/// The length of the longest path.
const SEGMENTS_MAX: usize = 5;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_path_leads_back_to_its_route() {
        let pages = "/ /apis /apis/a%2Fb /apis/orders/openapi.json /applications /applications/app-1 /access /keys \
            /usage /usage.csv /calls /domains /locations /evidence.json /assets/portal.css /logo /sign-in \
            /sign-in/start /sign-in/callback /sign-in/link /signed-out";
        for path in pages.split(' ') {
            assert_eq!(Route::parse("GET", path).unwrap().path(), path);
            assert_eq!(Route::parse("HEAD", path), Route::parse("GET", path));
        }
        for verb in
            "rename delete request cancel approve reject withdraw keys keys/k/expire keys/k/revoke".split(' ')
        {
            let path = format!("/applications/app-1/{verb}");
            assert_eq!(Route::parse("POST", &path).unwrap().path(), path);
            assert_eq!(Route::parse("GET", &path), Err(Unrouted::Method { allow: "POST" }));
        }
        assert_eq!(Route::parse("GET", "/apis/a%2Fb"), Ok(Route::Api("a/b".to_owned())));
    }

    #[test]
    fn unknown_paths_and_methods_have_no_route() {
        for path in [
            "",
            "apis",
            "//",
            "/apis/",
            "/apis/%ff",
            "/applications//keys",
            "/applications/a/keys/k/revoke/x",
        ] {
            for method in ["GET", "POST"] {
                assert_eq!(Route::parse(method, path), Err(Unrouted::NotFound), "{method} {path}");
            }
        }
        assert_eq!(Route::parse("POST", "/usage"), Err(Unrouted::Method { allow: "GET, HEAD" }));
        assert_eq!(Route::parse("PUT", "/applications"), Err(Unrouted::Method { allow: "GET, HEAD, POST" }));
    }
}
