//! The state that the readers of the gate's tables share, and access to the files that they name.

use std::cell::RefCell;
use std::sync::Arc;

use bytes::Bytes;
use graticule_gossip_core::RegionName;
use graticule_node_reader::diagnostics::{Diagnostics, Located, Location};
use graticule_node_reader::toml_tree::{Node, Value};
use graticule_node_reader::value_readers::{file_path, text};

use super::descriptions::{DescriptionError, DescriptionFile, digest_of};
use super::feed::FeedName;
use super::files::{File, FileError, Files, UsedFiles};
use super::list_file;
use crate::digest::{Canonical, Digest};
use crate::names::{HostPattern, PoolName};

/// Reads the tables of one tenant's gate.
pub(crate) struct GateReader<'r> {
    pub(crate) diagnostics: &'r Diagnostics,
    pub(crate) files: &'r Files,
    pub(crate) tenant: TenantParts<'r>,
    used: RefCell<UsedFiles>,
    feeds: RefCell<Vec<Located<FeedName>>>,
}

/// The other parts of a tenant's document that the gate refers to.
pub(crate) struct TenantParts<'r> {
    /// The hosts of all `[[match]]` tables.
    pub(crate) hosts: Vec<&'r HostPattern>,
    /// The regions with an unnamed pool.
    pub(crate) regions: Vec<&'r RegionName>,
    /// The names of pools in ascending order, each with its regions.
    pub(crate) named_pools: Vec<(&'r PoolName, Vec<&'r RegionName>)>,
}

/// A file that a document names.
pub(crate) struct NamedFile {
    pub(crate) path: Box<str>,
    /// Where the document names it.
    pub(crate) location: Location,
    pub(crate) file: File,
    /// Whether it is a file of credentials that does not exist. Its contents are then empty.
    pub(crate) is_deleted: bool,
}

impl<'r> GateReader<'r> {
    pub(crate) fn new(diagnostics: &'r Diagnostics, files: &'r Files, tenant: TenantParts<'r>) -> Self {
        Self { diagnostics, files, tenant, used: RefCell::default(), feeds: RefCell::default() }
    }

    /// Returns the files that the tables have named.
    pub(crate) fn into_used_files(self) -> UsedFiles {
        self.used.into_inner()
    }

    /// Reads `feed:NAME`. Whether the fleet declares it is checked later.
    pub(crate) fn feed(&self, node: &Node) -> Option<FeedName> {
        let written = node.as_text()?.strip_prefix(FEED_PREFIX)?;
        let Ok(name) = written.parse::<FeedName>() else {
            let help = "declare the URL as `[feeds.NAME]` in fleet.toml, and write `feed:NAME`";
            self.diagnostics.error_with(node.location, "expected the name of a feed", help);
            return None;
        };
        self.feeds.borrow_mut().push(Located { value: name.clone(), location: node.location });
        Some(name)
    }

    /// Returns the feeds that the tables have named.
    pub(crate) fn take_feeds(&self) -> Box<[Located<FeedName>]> {
        self.feeds.take().into()
    }

    /// Reads the file that `node` names, with or without `file:`. Returns `None` after an error, and if documents
    /// are checked without their files.
    pub(crate) fn file(&self, node: &Node) -> Option<NamedFile> {
        self.read_file(node, false)
    }

    /// Like [`file`](Self::file), for a file of credentials, which admits nobody once it is deleted. An error would keep
    /// the last valid version of the document, and so all credentials of the file.
    pub(crate) fn credentials_file(&self, node: &Node) -> Option<NamedFile> {
        self.read_file(node, true)
    }

    fn read_file(&self, node: &Node, may_be_deleted: bool) -> Option<NamedFile> {
        let written = text(self.diagnostics, node)?;
        let path = file_path(self.diagnostics, node.location, path_in(&written))?;
        let read = self.files.get(&path);
        self.used
            .borrow_mut()
            .insert(path.clone(), read.as_ref().and_then(|read| Some(read.as_ref().ok()?.digest)));
        let read = read?;
        let help = "put the file there; paths are relative to the directory that has fleet.toml";
        if may_be_deleted && read.is_err() && self.files.reader()?.is_deleted(&path) {
            self.diagnostics.warn(
                node.location,
                format!("`{path}` does not exist, so it admits nobody"),
                help,
            );
            let file = File { contents: Bytes::new(), digest: Digest::of(b"") };
            return Some(NamedFile { path, location: node.location, file, is_deleted: true });
        }
        let report = |why: String| {
            self.diagnostics.error_with(node.location, format!("`{path}` cannot be read: {why}"), help);
        };
        let file = read.map_err(report).ok()?;
        Some(NamedFile { path, location: node.location, file, is_deleted: false })
    }

    /// Returns the path that `node` names, and the description of an API in that file unless documents are checked
    /// without their files.
    pub(crate) fn description(&self, node: &Node) -> Option<(Box<str>, Option<DescriptionFile>)> {
        let written = text(self.diagnostics, node)?;
        let path = file_path(self.diagnostics, node.location, path_in(&written))?;
        let loaded = self.files.description(&path);
        self.used.borrow_mut().insert(path.clone(), loaded.as_ref().and_then(digest_of));
        match loaded.transpose() {
            Ok(file) => return Some((path, file)),
            Err(DescriptionError::Unreadable(why)) => {
                let help = "`graticule openapi import` writes it, with at most 16 MiB; paths are relative to the directory \
                            that has fleet.toml";
                self.diagnostics.error_with(node.location, format!("`{path}` cannot be read: {why}"), help);
            }
            Err(DescriptionError::Invalid { location, message, .. }) => {
                let help = "`graticule openapi import` converts YAML, and bundles several files into one";
                self.diagnostics.error_with(node.location, format!("`{path}` has errors"), help);
                let diagnostics = Diagnostics::new(&self.files.reader()?.name(&path));
                diagnostics.error(location, message);
                self.diagnostics.include(diagnostics);
            }
        }
        None
    }

    /// Reads a file of certificate authorities.
    pub(crate) fn authorities(&self, node: &Node) -> Option<Arc<[Vec<u8>]>> {
        self.parse_authorities(self.file(node)?)
    }

    /// Returns the certificates in a file of authorities.
    pub(crate) fn parse_authorities(&self, named: NamedFile) -> Option<Arc<[Vec<u8>]>> {
        let NamedFile { path, location, file, is_deleted } = named;
        if is_deleted {
            return Some(Arc::default());
        }
        let report = |problem: FileError| {
            let message = format!("the authorities in `{path}` cannot be used: the file {problem}");
            self.diagnostics.error_with(location, message, "put their certificates there, in PEM");
        };
        self.files.reader()?.authorities(&file.contents).map_err(report).ok().map(Into::into)
    }

    /// Passes the text of a file to `parse`, which reports errors at their places in that file.
    pub(crate) fn parse_text<T>(
        &self,
        named: &NamedFile,
        parse: impl FnOnce(&str, &Diagnostics) -> Option<T>,
    ) -> Option<T> {
        let diagnostics = Diagnostics::new(&self.files.reader()?.name(&named.path));
        let parsed = diagnostics.decode(&named.file.contents).and_then(|text| parse(&text, &diagnostics));
        if !diagnostics.has_errors() {
            return parsed;
        }
        self.diagnostics.error(named.location, format!("`{}` has errors", named.path));
        self.diagnostics.include(diagnostics);
        None
    }

    /// Parses a list with one entry on each line, and returns the entries with their lines. `#` and `;` begin
    /// comments. `entry` returns a message for a line that is invalid.
    pub(crate) fn parse_list<T>(
        &self,
        named: &NamedFile,
        entry: impl Fn(&str) -> Result<T, String>,
    ) -> Option<Vec<(T, u32)>> {
        self.parse_text(named, |text, diagnostics| Some(list_file::parse(text, diagnostics, entry)))
    }

    /// Returns the canonical encoding of a value that has been read, with the digests of the files it names.
    pub(crate) fn canonical(&self, node: &Node) -> Canonical {
        let used = self.used.borrow();
        encode(node, false, &|written| match used.get(path_in(written)) {
            Some(Some(digest)) => Canonical::of("file").text(written).bytes(&digest.0),
            _ => Canonical::of("text").text(written),
        })
    }
}

/// Returns whether a value refers to a file.
pub(crate) fn is_file(node: &Node) -> bool {
    node.as_text().is_some_and(|written| written.starts_with(FILE_PREFIX))
}

/// Returns whether a value refers to a feed.
pub(crate) fn is_feed(node: &Node) -> bool {
    node.as_text().is_some_and(|written| written.starts_with(FEED_PREFIX))
}

/// Returns the path in a reference to a file.
fn path_in(written: &str) -> &str {
    written.strip_prefix(FILE_PREFIX).unwrap_or(written)
}

/// Returns the canonical encoding of a value as it is written.
pub(crate) fn canonical_text(node: &Node) -> Canonical {
    encode(node, false, &|written| Canonical::of("text").text(written))
}

/// Encodes a value. The order of a list means nothing in the tables of the gate, except in and inside of a list of rules
/// for fields, which have the key `at`.
fn encode(node: &Node, is_ordered: bool, text: &dyn Fn(&str) -> Canonical) -> Canonical {
    match &node.value {
        Value::Text(written) | Value::Loose(written) => text(written),
        Value::Integer(_) | Value::Float { .. } => match node.as_integer() {
            Some(integer) => Canonical::of("integer").number(integer.cast_unsigned()),
            None => Canonical::of("float").number(node.as_number().unwrap_or_default().to_bits()),
        },
        Value::Boolean(value) => Canonical::of("boolean").number((*value).into()),
        Value::Date => Canonical::of("date"),
        Value::List(items) if is_ordered || items.first().is_some_and(|item| item.get("at").is_some()) => {
            Canonical::of("sequence").list(items.iter().map(|item| encode(item, true, text)))
        }
        Value::List(items) => Canonical::of("list").set(items.iter().map(|item| encode(item, false, text))),
        Value::Table(entries) => Canonical::of("table").list(
            entries
                .iter()
                .map(|entry| Canonical::of(&entry.key).list([encode(&entry.node, is_ordered, text)])),
        ),
    }
}

const FILE_PREFIX: &str = "file:";
const FEED_PREFIX: &str = "feed:";
