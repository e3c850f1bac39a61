//! The text of a roster, which is the format of both its file and its stream.

use std::str::Split;

use graticule_gossip_core::{Generation, MeshAddress, MeshName, NODES_MAX, NodeName};
use graticule_node_policy::policy::Digest;

use super::{Details, Entry, FORMER_MEMBERS_MAX, Roster, Standing};

/// A mistake in the text of a roster.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RosterError {
    /// The text has another version, or belongs to another mesh.
    #[error("line 1: expected `{HEADER} {0}`")]
    Header(MeshName),
    /// The line with this number is malformed, or exceeds the limit.
    #[error("line {0}: expected at most {ENTRIES_MAX} lines `member|left|forgotten NAME GENERATION ...`")]
    Entry(usize),
}

impl Roster {
    /// The maximum length of the text of a roster.
    pub const BYTES_MAX: usize = 320 * ENTRIES_MAX;

    /// Reads the text of a roster of `mesh`.
    pub fn parse(text: &str, mesh: &MeshName) -> Result<Self, RosterError> {
        let mut lines = text.lines();
        if lines.next() != Some(&format!("{HEADER} {mesh}")) {
            return Err(RosterError::Header(mesh.clone()));
        }
        let mut roster = Self::default();
        for (at, line) in lines.enumerate() {
            let read = if at < ENTRIES_MAX { read_entry(line) } else { None };
            let (node, entry) = read.ok_or(RosterError::Entry(at + 2))?;
            roster.insert(&node, entry);
        }
        Ok(roster.trimmed())
    }

    pub fn text(&self, mesh: &MeshName) -> String {
        let lines = self.entries.iter().map(|(node, entry)| line(node, entry));
        std::iter::once(format!("{HEADER} {mesh}\n")).chain(lines).collect()
    }

    /// Returns the SHA-256 of the text.
    pub fn digest(&self, mesh: &MeshName) -> [u8; 32] {
        Digest::of(self.text(mesh)).0
    }
}

fn line(node: &NodeName, Entry { generation, objections, standing }: &Entry) -> String {
    let version = format!("{node} {} {objections}", generation.0);
    let (kind, Details { region, mesh, document_format, software }) = match standing {
        Standing::Member(details) => ("member", details),
        Standing::Left(details) => ("left", details),
        Standing::Forgotten => return format!("forgotten {version}\n"),
    };
    format!("{kind} {version} {region} {} {} {document_format} {software}\n", mesh.base, mesh.workers)
}

/// Ignores further words, which later releases may add.
fn read_entry(line: &str) -> Option<(NodeName, Entry)> {
    let mut words = line.split(' ');
    let kind = words.next()?;
    let node = words.next()?.parse().ok()?;
    let generation = Generation(words.next()?.parse().ok()?);
    let objections = words.next()?.parse().ok()?;
    let standing = match kind {
        "member" => Standing::Member(read_details(words)?),
        "left" => Standing::Left(read_details(words)?),
        "forgotten" => Standing::Forgotten,
        _ => return None,
    };
    Some((node, Entry { generation, objections, standing }))
}

fn read_details(mut words: Split<'_, char>) -> Option<Details> {
    let region = words.next()?.parse().ok()?;
    let mesh = MeshAddress::dialable(words.next()?.parse().ok()?, words.next()?.parse().ok()?)?;
    let document_format = words.next()?.parse().ok()?;
    let software = words.next().unwrap_or_default();
    let is_valid =
        software.len() <= SOFTWARE_BYTES_MAX && software.bytes().all(|byte| byte.is_ascii_graphic());
    is_valid.then(|| Details { region, mesh, document_format, software: software.to_owned() })
}

const HEADER: &str = "graticule-members 1";
const ENTRIES_MAX: usize = NODES_MAX + FORMER_MEMBERS_MAX;
/// As in announcements.
const SOFTWARE_BYTES_MAX: usize = 32;
