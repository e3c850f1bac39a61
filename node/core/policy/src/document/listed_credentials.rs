//! Finds the API keys and passwords that the text of a tenant or plan lists, without reading the rest of it.

use std::collections::BTreeSet;
use std::fmt;

use graticule_node_base::encoding::decode;
use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::source::Source;
use graticule_node_reader::source_text::Text;
use graticule_node_reader::toml_tree::{Node, parse};

use crate::digest::Canonical;
use crate::policy::{ApiKeyDigest, PasswordUser};
use crate::rules::shared::without_comment;

/// A secret of which a document has the digest. Its removal revokes it for good.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum ListedCredential {
    Key(ApiKeyDigest),
    /// The fingerprint covers the user and the hash, so a hash with another salt is another credential.
    Password {
        user: Box<str>,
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
            Self::Password { fingerprint, .. } => *fingerprint,
        }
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

impl fmt::Display for ListedCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Key(digest) => write!(f, "the key with the digest {}..", digest.abbreviated()),
            Self::Password { user, .. } => write!(f, "the password of the user `{user}`"),
        }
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
    let lists = consumers.flat_map(|consumer| ListedCredential::LISTS.map(|list| consumer.node.get(list)));
    let mut credentials = BTreeSet::new();
    for list in lists.flatten().filter_map(Node::as_list) {
        for written in list.iter().filter_map(|item| item.get("digest").unwrap_or(item).as_text()) {
            let contents = written.strip_prefix("file:").and_then(&file);
            match contents.and_then(|contents| decode(contents).ok()) {
                Some(text) => credentials.extend(ListedCredential::in_file(&text)),
                None => credentials.extend(ListedCredential::parse(written)),
            }
        }
    }
    credentials
}

/// Returns whether the ingress controller has written a document. Its users are copies of Kubernetes Secrets, and also
/// leave it while an Ingress or a Secret is missing or refused, so that says nothing about their passwords.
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
    fn password_is_another_credential_with_another_user_or_hash() {
        let [ann, changed, bob] = [password("ann", HASH), password("ann", OTHER_HASH), password("bob", HASH)];
        assert_ne!(ann.fingerprint(), changed.fingerprint());
        assert_ne!(ann.fingerprint(), bob.fingerprint());
        assert!(ann.has_user_in(&BTreeSet::from([changed])));
        assert!(!ann.has_user_in(&BTreeSet::from([bob])));
    }
}
