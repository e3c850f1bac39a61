//! Identifies the user of a request with `Authorization: Basic` (RFC 7617).

use std::fmt;
use std::rc::Rc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_PAD_INDIFFERENT;
use graticule_node_http::headers::Headers;
use http::Method;

use super::presented::without_start;
use crate::digest::{Canonical, Digest};
use crate::policy::{Gate, Grant, MatchedRoutes, PasswordHash, PasswordIndex, Passwords};
use crate::rules::consumers::encode_subject;

/// The comparison of a password with a hash, which is too slow for a worker.
#[derive(Clone)]
pub struct PasswordCheck {
    hash: PasswordHash,
    password: Box<[u8]>,
    digest: Digest,
}

/// The consumers with passwords that the access rules of one request permit, apart from their approval.
#[derive(Clone, Copy)]
pub(super) struct Realms<'r> {
    gate: &'r Gate,
    index: &'r PasswordIndex,
    routes: &'r MatchedRoutes,
    method: &'r Method,
}

/// Who a client claims to be, and the check that decides it.
pub(super) struct Login {
    /// The position of the consumer, if it has the user.
    pub(super) consumer: Option<usize>,
    /// As a header value.
    pub(super) user: Rc<str>,
    pub(super) check: PasswordCheck,
}

impl PasswordCheck {
    /// Returns whether the password is right.
    pub fn run(&self) -> bool {
        self.hash.is_of(&self.password)
    }

    /// Stands for the hash, the user and the password, so that a result can be remembered without them.
    pub fn digest(&self) -> Digest {
        self.digest
    }
}

impl fmt::Debug for PasswordCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PasswordCheck").finish_non_exhaustive()
    }
}

impl<'r> Realms<'r> {
    /// Returns `None` if the tenant has no consumer with passwords.
    pub(super) fn of(gate: &'r Gate, routes: &'r MatchedRoutes, method: &'r Method) -> Option<Self> {
        Some(Self { gate, index: gate.consumers.passwords()?, routes, method })
    }

    /// Returns the realm that clients are asked to sign in to.
    pub(super) fn name(self) -> Option<&'r str> {
        self.index.consumers().iter().find_map(|at| self.permitted(*at)).map(|passwords| &*passwords.realm)
    }

    /// Reads the credentials of a request. Returns `None` if it has none with this scheme.
    pub(super) fn login(self, headers: &Headers) -> Option<Result<Login, NoLogin>> {
        let encoded = without_start(headers.get_only("authorization")?, b"basic ")?;
        Some(self.decode(encoded))
    }

    fn decode(self, encoded: &[u8]) -> Result<Login, NoLogin> {
        let decoded = STANDARD_PAD_INDIFFERENT.decode(encoded).map_err(|_| NoLogin::Malformed)?;
        let colon = memchr::memchr(b':', &decoded).ok_or(NoLogin::Malformed)?;
        let user = encode_subject(str::from_utf8(&decoded[..colon]).map_err(|_| NoLogin::Malformed)?);
        let password = &decoded[colon + 1..];
        if password.len() > PasswordHash::PASSWORD_BYTES_MAX {
            return Err(NoLogin::Malformed);
        }
        let known = self.index.named(&user).find(|(_, at)| self.permitted(*at).is_some());
        let hash =
            known.map(|(known, _)| &known.hash).or_else(|| self.decoy(&user)).ok_or(NoLogin::NoUsers)?;
        let digest = Canonical::of("password/1").text(hash.as_str()).text(&user).bytes(password).digest();
        let check = PasswordCheck { hash: hash.clone(), password: password.into(), digest };
        let consumer = known.map(|(_, at)| *at);
        Ok(Login { consumer, user, check })
    }

    /// Returns the hash that is checked for an unknown user, so that the time does not show who exists. Each name has
    /// its own, because users may have hashes of different costs.
    fn decoy(self, user: &str) -> Option<&'r PasswordHash> {
        let number =
            Canonical::of("decoy/1").bytes(&self.gate.digest.0).text(user).digest().prefix() as usize;
        let consumers = self.index.consumers();
        let (before, after) = consumers.split_at(number % consumers.len());
        let mut permitted = after.iter().chain(before).filter_map(|at| self.permitted(*at));
        let users = &permitted.find(|passwords| !passwords.users.is_empty())?.users;
        Some(&users[number / consumers.len() % users.len()].hash)
    }

    fn permitted(self, at: usize) -> Option<&'r Passwords> {
        let consumer = &self.gate.consumers.all()[at];
        let grant = Grant { consumer, scopes: &[], claims: &[] };
        let is_permitted = self.gate.passes_access(self.routes, self.method, |rule| rule.permits(&grant));
        if is_permitted { consumer.credential.passwords() } else { None }
    }
}

/// Why credentials need no check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NoLogin {
    Malformed,
    /// The rules permit no user.
    NoUsers,
}

#[cfg(test)]
mod tests {
    use base64::engine::general_purpose::STANDARD;

    use super::*;
    use crate::document::testing::{Example, assert_rejected, gate, lines};

    /// The hashes of `secret`.
    const SHA: &str = "{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=";
    const APR1: &str = "$apr1$saltsalt$LrttParrLPdxvgutaSXWJ0";

    fn two_realms() -> String {
        format!(
            "access.consumers = ['a']\nroute = [{{ path_prefix = '/b', access.consumers = ['b'] }}]\n\
             consumers.a.users = ['ann:{SHA}', 'eve:{SHA}']\nconsumers.b = {{ users = ['ann:{APR1}'], realm = 'B' }}"
        )
    }

    fn login(gate: &Gate, path: &str, credentials: &str) -> Result<Login, NoLogin> {
        let headers = lines(&[("authorization", &format!("bAsic {}", STANDARD.encode(credentials)))]);
        Realms::of(gate, &gate.match_routes(path), &Method::GET).unwrap().login(&headers).unwrap()
    }

    #[test]
    fn user_of_several_consumers_is_checked_for_the_one_that_the_route_permits() {
        let gate = gate(&two_realms());
        for (path, consumer, hash, realm) in [("/", 0, SHA, "Restricted"), ("/b", 1, APR1, "B")] {
            let login = login(&gate, path, "ann:secret").unwrap();
            assert_eq!((login.consumer, login.check.hash.as_str()), (Some(consumer), hash));
            assert_eq!(
                Realms::of(&gate, &gate.match_routes(path), &Method::GET).unwrap().name(),
                Some(realm)
            );
        }
    }

    #[test]
    fn unknown_user_costs_a_hash_of_the_realm_but_is_nobody() {
        let gate = gate(&two_realms());
        let known = login(&gate, "/b", "ann:secret").unwrap().check.digest();
        for user in ["eve", "x", "y", "z", ""] {
            let login = login(&gate, "/b", &format!("{user}:secret")).unwrap();
            assert_eq!((login.consumer, login.check.hash.as_str()), (None, APR1));
            assert_ne!(login.check.digest(), known, "a remembered result would be faster");
        }
    }

    #[test]
    fn password_may_contain_colons_but_has_a_maximum_length() {
        let gate = gate(&two_realms());
        assert_eq!(&*login(&gate, "/", "ann:a:b").unwrap().check.password, b"a:b");
        assert_eq!(login(&gate, "/", "ann").err(), Some(NoLogin::Malformed));
        assert_eq!(login(&gate, "/", &format!("ann:{}", "x".repeat(257))).err(), Some(NoLogin::Malformed));
    }

    #[test]
    fn users_are_read_from_files_and_mistakes_are_not_quoted() {
        let document = "access = 'consumers'\nconsumers.a.users = ['file:users']";
        let gate = Example::new(document).file("users", format!("# staff\r\nann:{APR1}:Ann\r\n")).gate();
        assert!(login(&gate, "/", "ann:secret").unwrap().check.run());
        let messages = Example::new(document).file("users", "ann:hunter2").messages();
        assert!(messages.contains("expected a hash") && !messages.contains("hunter2"), "{messages}");
        assert_rejected(
            &two_realms().replace(&format!("eve:{SHA}"), &format!("ann:{APR1}")),
            "two passwords",
        );
    }
}
