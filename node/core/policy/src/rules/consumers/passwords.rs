//! `users` and `realm`: consumers whose users have passwords (RFC 7617).

use std::str::FromStr;
use std::sync::Arc;

use graticule_node_reader::diagnostics::{Diagnostics, shortened};
use graticule_node_reader::keys;
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{text, values};

use super::password_hash::{PasswordError, PasswordHash};
use super::subject::encode_subject;
use crate::rules::shared::{GateReader, is_file};

/// The users of one consumer.
#[derive(Debug, Clone)]
pub struct Passwords {
    /// What browsers remember the passwords under. It needs no escapes in a quoted string.
    pub realm: Box<str>,
    /// Ordered by name.
    pub users: Arc<[PasswordUser]>,
}

/// A line of an `htpasswd` file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PasswordUser {
    /// As a header value.
    pub name: Box<str>,
    pub hash: PasswordHash,
}

/// Finds users in all consumers of a tenant.
#[derive(Debug, Clone)]
pub struct PasswordIndex {
    /// The positions of the consumers with passwords, at least one.
    consumers: Vec<usize>,
    /// Each user with the position of its consumer, ordered by both.
    users: Vec<(PasswordUser, usize)>,
}

impl Passwords {
    /// The maximum number of entries in `users`. A file counts as one.
    pub const LISTED_MAX: usize = 1_024;

    /// Returns the user with this name, as a header value.
    pub fn user(&self, name: &str) -> Option<&PasswordUser> {
        self.users.get(self.users.binary_search_by(|user| (*user.name).cmp(name)).ok()?)
    }

    /// Returns whether `other` has each of its users, with the same hash.
    pub(super) fn is_within(&self, other: &Self) -> bool {
        self.users.iter().all(|user| other.user(&user.name) == Some(user))
    }

    /// Returns whether a text can be the name of a realm.
    pub fn is_realm(text: &str) -> bool {
        (1..=REALM_BYTES_MAX).contains(&text.len())
            && !text.contains(|letter: char| letter.is_control() || matches!(letter, '"' | '\\'))
    }
}

impl PasswordIndex {
    /// Returns `None` if there is no consumer. They are given with their positions, in ascending order.
    pub(super) fn new<'c>(all: impl Iterator<Item = (usize, &'c Passwords)>) -> Option<Arc<Self>> {
        let mut index = Self { consumers: Vec::new(), users: Vec::new() };
        for (at, passwords) in all {
            index.consumers.push(at);
            index.users.extend(passwords.users.iter().map(|user| (user.clone(), at)));
        }
        index.users.sort_by(|(one, _), (other, _)| one.name.cmp(&other.name));
        (!index.consumers.is_empty()).then(|| Arc::new(index))
    }

    /// Returns the positions of the consumers with passwords.
    pub fn consumers(&self) -> &[usize] {
        &self.consumers
    }

    /// Returns the users with this name, each with the position of its consumer.
    pub fn named<'i>(&'i self, name: &'i str) -> impl Iterator<Item = &'i (PasswordUser, usize)> {
        let first = self.users.partition_point(|(user, _)| *user.name < *name);
        self.users[first..].iter().take_while(move |(user, _)| *user.name == *name)
    }
}

impl FromStr for PasswordUser {
    type Err = PasswordError;

    /// Parses `USER:HASH`, which `:COMMENT` may follow.
    fn from_str(line: &str) -> Result<Self, PasswordError> {
        let mut fields = line.trim().split(':');
        match (fields.next(), fields.next()) {
            (Some(name), Some(hash)) if (1..=NAME_BYTES_MAX).contains(&name.len()) => {
                Ok(Self { name: (*encode_subject(name)).into(), hash: hash.parse()? })
            }
            _ => Err(PasswordError::NoUser),
        }
    }
}

/// Reads both keys of a consumer.
pub(super) fn read(reader: &GateReader<'_>, table: &Table<'_>) -> Passwords {
    Passwords {
        realm: PasswordKeys::realm(table),
        users: table.or("users", Vec::new(), |_, node| all_users(reader, node)).into(),
    }
}

fn all_users(reader: &GateReader<'_>, node: &Node) -> Option<Vec<PasswordUser>> {
    let diagnostics = reader.diagnostics;
    if node.as_list().is_none() {
        let message = format!("expected a list in `[..]`, found {}", node.kind());
        diagnostics.error_with(node.location, message, "write [\"USER:HASH\"] or [\"file:PATH\"]");
        return None;
    }
    let item = |_: &Diagnostics, node: &Node| users(reader, node);
    let mut all = values(Passwords::LISTED_MAX, item)(diagnostics, node)?.concat();
    all.sort_by(|one, other| one.name.cmp(&other.name));
    all.dedup();
    if let Some(pair) = all.windows(2).find(|pair| pair[0].name == pair[1].name) {
        let message = format!("the user `{}` has two passwords", shortened(&pair[0].name));
        diagnostics.error_with(node.location, message, "remove one of the two");
    }
    Some(all)
}

/// Reads a user, or a file of users.
fn users(reader: &GateReader<'_>, node: &Node) -> Option<Vec<PasswordUser>> {
    let entry = |line: &str| line.parse::<PasswordUser>().map_err(|error| error.to_string());
    let written = entry(node.as_text().unwrap_or_default());
    // A user may be called `file`.
    if written.is_err() && is_file(node) {
        return Some(
            reader
                .parse_list(&reader.credentials_file(node)?, entry)?
                .into_iter()
                .map(|(user, _)| user)
                .collect(),
        );
    }
    Some(vec![written.map_err(|problem| reader.diagnostics.error(node.location, problem)).ok()?])
}

fn realm(diagnostics: &Diagnostics, node: &Node) -> Option<Box<str>> {
    let written = text(diagnostics, node)?;
    if !Passwords::is_realm(&written) {
        let message =
            format!("expected 1 to {REALM_BYTES_MAX} bytes without `\"`, `\\` and control characters");
        diagnostics.error(node.location, message);
        return None;
    }
    Some(written.into())
}

keys! {
    /// The keys of a consumer with passwords.
    pub(super) struct PasswordKeys;

    /// Passwords as `USER:HASH`, or `file:` lists of them.
    key users = strings(Passwords::LISTED_MAX);
    /// The name under which browsers ask for a password.
    fn realm: Box<str> = string(realm).or_text("Restricted".into());
}

const NAME_BYTES_MAX: usize = 255;
const REALM_BYTES_MAX: usize = 255;
