//! Finds the API keys, passwords and authorities that the text of a tenant or plan lists, without reading the rest of it.

use std::borrow::Cow;
use std::cell::LazyCell;
use std::collections::BTreeSet;

use graticule_node_base::encoding::decode;
use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::source::Source;
use graticule_node_reader::source_text::Text;
use graticule_node_reader::toml_tree::{Node, parse};
use x509_parser::pem::Pem;

use crate::digest::Canonical;
use crate::policy::{ApiKeyDigest, PasswordUser};
use crate::rules::consumers::{Consumer, Credential, KeyLocation, KeySet, TokenIssuer, TokenKeys};
use crate::rules::shared::{is_pem, without_comment};

/// A secret of which a document has the digest, or an authority that it trusts. Its removal revokes it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
pub enum ListedCredential {
    #[display("the key with the digest {}..", _0.abbreviated())]
    Key(ApiKeyDigest),
    /// The fingerprint covers the user and the hash, so a hash with another salt is another credential.
    #[display("the password of the user `{user}`")]
    Password { user: Box<str>, fingerprint: u64 },
    /// A CA, an issuer of tokens, or a key of that. Many consumers can share one, so the fingerprint covers the
    /// consumer too. Unlike a secret, it cannot simply be replaced, so it may be readmitted.
    #[display("{title} of the consumer `{consumer}`")]
    Authority {
        consumer: Box<str>,
        /// How messages call it.
        title: &'static str,
        fingerprint: u64,
    },
}

impl ListedCredential {
    /// The keys of a consumer that list credentials.
    pub const LISTS: [&str; 2] = ["keys", "users"];

    /// Parses `USER:HASH`, or a text that begins with the digest of a key.
    pub fn parse(entry: &str) -> Option<Self> {
        let Ok(user) = entry.parse::<PasswordUser>() else {
            return ApiKeyDigest::from_hex(entry.trim_start().get(..DIGEST_DIGITS)?).map(Self::Key);
        };
        Some(Self::of_user(&user))
    }

    pub(super) fn of_user(PasswordUser { name, hash }: &PasswordUser) -> Self {
        let fingerprint = Canonical::of("password/1").text(name).text(hash.as_str()).digest().prefix();
        Self::Password { user: name.clone(), fingerprint }
    }

    pub(super) fn of_ca(consumer: &str, der: &[u8]) -> Self {
        Self::authority(consumer, "a CA", Canonical::of("ca/1").bytes(der))
    }

    pub(super) fn of_token_key(consumer: &str, key: &[u8]) -> Self {
        Self::authority(consumer, "a token key", Canonical::of("token-key/1").bytes(key))
    }

    pub(super) fn of_issuer(consumer: &str, token: &TokenIssuer) -> Self {
        let url = match &token.keys {
            TokenKeys::Fetched(source) if matches!(source.location, KeyLocation::KeySet(_)) => {
                Some(source.location.url())
            }
            _ => None,
        };
        Self::of_written_issuer(consumer, token.issuer.as_str(), url)
    }

    fn of_written_issuer(consumer: &str, issuer: &str, key_set_url: Option<&str>) -> Self {
        let identity = Canonical::of("issuer/1").text(issuer).text(key_set_url.unwrap_or_default());
        Self::authority(consumer, "an issuer", identity)
    }

    fn authority(consumer: &str, title: &'static str, identity: Canonical) -> Self {
        let fingerprint = identity.text(consumer).digest().prefix();
        Self::Authority { consumer: consumer.into(), title, fingerprint }
    }

    /// Returns the authorities of a consumer that has been read. Keys that nodes fetch are the issuer's concern.
    pub(super) fn authorities_of(consumer: &Consumer) -> Vec<Self> {
        let name = consumer.name.as_str();
        match &consumer.credential {
            Credential::Certificate(trusted) => {
                trusted.authorities.iter().map(|der| Self::of_ca(name, der)).collect()
            }
            Credential::Token(token) => {
                let mut found = vec![Self::of_issuer(name, token)];
                if let TokenKeys::Fixed(set) = &token.keys {
                    found.extend(set.public_keys().map(|key| Self::of_token_key(name, key)));
                }
                found
            }
            Credential::Key | Credential::Password(_) => Vec::new(),
        }
    }

    /// Returns the authorities of a consumer as it is written. `value` returns the text of one of its keys, and `file`
    /// the contents of a file.
    pub fn written_authorities<'v, 'f>(
        consumer: &str,
        value: impl Fn(&str) -> Option<&'v str>,
        file: impl Fn(&str) -> Option<&'f [u8]>,
    ) -> Vec<Self> {
        let text_of = |written: &str| {
            let contents = file(written.strip_prefix(FILE_PREFIX).unwrap_or(written))?;
            decode(contents).ok().map(Cow::into_owned)
        };
        let mut found = Vec::new();
        if let Some(ca) = value("ca") {
            let pem = if is_pem(ca) { ca.to_owned() } else { text_of(ca).unwrap_or_default() };
            let unindented = pem.lines().map(str::trim).collect::<Vec<_>>().join("\n");
            let blocks = Pem::iter_from_buffer(unindented.as_bytes()).flatten();
            found.extend(blocks.map(|block| Self::of_ca(consumer, &block.contents)));
        }
        if let Some(issuer) = value("issuer") {
            let url = value("jwks").filter(|jwks| !jwks.starts_with(FILE_PREFIX));
            found.push(Self::of_written_issuer(consumer, issuer, url));
            if let Some(Ok(set)) = value("jwks").and_then(text_of).map(|text| KeySet::parse(text.as_bytes()))
            {
                found.extend(set.public_keys().map(|key| Self::of_token_key(consumer, key)));
            }
        }
        found
    }

    /// Returns why a history does not take this revoked credential back, unless it does. `latest` is the document's
    /// latest version, and `readmit` returns that key of a consumer. It must name that version, so that it counts for
    /// one change, and never in an old copy.
    pub fn objection(&self, latest: u64, readmit: impl Fn(&str) -> Option<u64>) -> Option<String> {
        let remedy = match self {
            Self::Authority { consumer, .. } if readmit(consumer) == Some(latest) => return None,
            Self::Authority { .. } => format!(
                "keep it out, or trust it again by publishing the document with `readmit = {latest}` in that consumer"
            ),
            _ => "remove it, and issue a new one".to_owned(),
        };
        Some(format!("{self} was revoked; {remedy}"))
    }

    /// Returns the credential in a line of a file, unless the line has only a comment.
    pub fn in_line(line: &str) -> Option<Self> {
        Self::parse(without_comment(line.trim_start_matches('\u{feff}')))
    }

    pub fn in_file(text: &str) -> impl Iterator<Item = Self> {
        text.split(['\n', '\r']).filter_map(Self::in_line)
    }

    /// Returns the number by which the history remembers its revocation.
    pub fn fingerprint(&self) -> u64 {
        match self {
            Self::Key(digest) => digest.fingerprint(),
            Self::Password { fingerprint, .. } | Self::Authority { fingerprint, .. } => *fingerprint,
        }
    }

    pub fn is_key(&self) -> bool {
        matches!(self, Self::Key(_))
    }

    pub fn is_password(&self) -> bool {
        matches!(self, Self::Password { .. })
    }

    /// Returns whether it is a password, and `others` have this or another password of its user.
    pub fn has_user_in(&self, others: &BTreeSet<Self>) -> bool {
        let Self::Password { user, .. } = self else { return false };
        let with = |fingerprint| Self::Password { user: user.clone(), fingerprint };
        others.range(with(0)..=with(u64::MAX)).next().is_some()
    }
}

/// Returns the credentials of a document's own consumers, also those in files, whose contents `file` returns. Those of a
/// tenant's plan are not among them.
pub fn listed_credentials<'f>(
    source: &Source,
    file: impl Fn(&str) -> Option<&'f [u8]>,
) -> BTreeSet<ListedCredential> {
    let tree = tree_of(source);
    let consumers = tree.as_ref().and_then(|tree| tree.get("consumers")).and_then(Node::as_table);
    let consumers = consumers.unwrap_or_default().iter();
    let mut credentials = BTreeSet::new();
    for consumer in consumers.clone() {
        let value = |key: &str| consumer.node.get(key)?.as_text();
        credentials.extend(ListedCredential::written_authorities(&consumer.key, value, &file));
    }
    let lists = consumers.flat_map(|consumer| ListedCredential::LISTS.map(|list| consumer.node.get(list)));
    for list in lists.flatten().filter_map(Node::as_list) {
        for written in list.iter().filter_map(|item| item.get("digest").unwrap_or(item).as_text()) {
            let contents = written.strip_prefix(FILE_PREFIX).and_then(&file);
            match contents.and_then(|contents| decode(contents).ok()) {
                Some(text) => credentials.extend(ListedCredential::in_file(&text)),
                None => credentials.extend(ListedCredential::parse(written)),
            }
        }
    }
    credentials
}

/// Returns the first [objection](ListedCredential::objection) to the credentials that `source` adds to a document.
/// `revoked` are the fingerprints of those that the document has lost before.
pub fn revival<'c>(
    source: &Source,
    added: impl Iterator<Item = &'c ListedCredential>,
    revoked: &BTreeSet<u64>,
    latest: u64,
) -> Option<String> {
    let tree = LazyCell::new(|| tree_of(source));
    let readmit = |name: &str| {
        let consumer = tree.as_ref()?.get("consumers")?.get(name)?;
        u64::try_from(consumer.get("readmit")?.as_integer()?).ok()
    };
    added
        .filter(|credential| revoked.contains(&credential.fingerprint()))
        .find_map(|credential| credential.objection(latest, readmit))
}

/// Returns whether the ingress controller has written a document. Its users and CAs are copies of Kubernetes Secrets, and
/// also leave it while an Ingress or a Secret is missing or refused, so that revokes nothing.
pub fn is_from_controller(source: &Source) -> bool {
    tree_of(source).is_some_and(|tree| {
        let controller = tree.get("metadata").and_then(|metadata| metadata.get(CONTROLLER_KEY));
        controller.is_some() && tree.get("within_plan").is_some()
    })
}

fn tree_of(source: &Source) -> Option<Node> {
    let diagnostics = Diagnostics::new(&source.name);
    Text::of(source, &diagnostics).and_then(|text| parse(&text, &diagnostics))
}

/// The key of `metadata` that names the ingress controller.
pub const CONTROLLER_KEY: &str = "controller";
const DIGEST_DIGITS: usize = 64;
const FILE_PREFIX: &str = "file:";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::testing::key_digest;

    const HASH: &str = "$apr1$saltsalt$LrttParrLPdxvgutaSXWJ0";
    const OTHER_HASH: &str = "{SHA}EfatjsUqKYSrqv18O1FlA3hcIHI=";

    fn found(text: &str, list: &str) -> BTreeSet<ListedCredential> {
        listed_credentials(&Source::new("a.toml", text), |path| (path == "list").then_some(list.as_bytes()))
    }

    fn password(user: &str, hash: &str) -> ListedCredential {
        ListedCredential::parse(&format!("{user}:{hash}")).unwrap()
    }

    #[test]
    fn keys_are_found_in_every_spelling_and_in_files_but_not_in_comments() {
        let [plain, named, filed, old] = ["plain", "named", "filed", "old"].map(key_digest);
        let text = format!(
            "# {old}\nconsumers.a.keys = ['{plain}  -', 'file:list', 'file:missing']
            consumers.b.keys = [{{ name = 'ci', digest = '{named}' }}]\nconsumers.c.users = []"
        );
        let list = format!("# {old}\r {} # new\r\n", filed.to_uppercase());
        let expected =
            ["plain", "named", "filed"].map(|key| ListedCredential::Key(ApiKeyDigest::of(key.as_bytes())));
        assert_eq!(found(&text, &list), BTreeSet::from(expected));
    }

    #[test]
    fn passwords_are_found_in_every_spelling_and_in_files_but_not_in_comments() {
        let text = format!("consumers.a.users = [' ann:{HASH}:Ann', 'file:{HASH}', 'file:list']");
        let list = format!("#eve:{HASH}\r\nbob:{HASH} # Bob\r\n");
        let expected = ["ann", "file", "bob"].map(|user| password(user, HASH));
        assert_eq!(found(&text, &list), BTreeSet::from(expected));
        assert_eq!(ListedCredential::in_line(&format!("\u{feff}bob:{HASH}\n")), Some(password("bob", HASH)));
    }

    #[test]
    fn authorities_are_the_same_in_every_spelling_but_not_for_another_consumer() {
        let pem = "-----BEGIN CERTIFICATE-----\nYWJj\n-----END CERTIFICATE-----";
        for ca in ["list", "file:list", &pem.replace('\n', "\n  ")] {
            let text = format!("consumers.a.ca = {ca:?}");
            assert_eq!(found(&text, pem), BTreeSet::from([ListedCredential::of_ca("a", b"abc")]), "{ca}");
        }
        assert!(found("consumers.a.ca = 'list'", pem).is_disjoint(&found("consumers.b.ca = 'list'", pem)));

        let set = format!(r#"{{"keys": [{{"kty": "OKP", "crv": "Ed25519", "x": "{}"}}]}}"#, "A".repeat(43));
        let tokens = |jwks: &str| found(&format!("consumers.a = {{ issuer = 'i', jwks = '{jwks}' }}"), &set);
        assert!(tokens("file:list").contains(&ListedCredential::of_token_key("a", &[0; 32])));
        assert!(tokens("https://old.example").is_disjoint(&tokens("https://new.example")));
    }

    #[test]
    fn password_is_another_credential_with_another_user_or_hash() {
        let [ann, changed, bob] = [password("ann", HASH), password("ann", OTHER_HASH), password("bob", HASH)];
        assert_ne!(ann.fingerprint(), changed.fingerprint());
        assert_ne!(ann.fingerprint(), bob.fingerprint());
        assert!(ann.has_user_in(&BTreeSet::from([changed])));
        assert!(!ann.has_user_in(&BTreeSet::from([bob])));
    }
}
