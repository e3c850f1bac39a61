//! The stored form of one signed record: the record, its signature, and the encrypted leaves from which reports are made.

use serde::{Deserialize, Serialize};

use crate::bytes::{Bytes, Digest, canonical};
use crate::merkle::{Tree, leaf_hash};
use crate::record::{Head, Position, Record, Sighting};
use crate::stored::{Reader, StoredError, frame, put_slice, unframe};

/// A signed record with its leaves. It names no tenant, and never changes.
#[derive(Debug, Clone)]
pub struct Entry {
    pub(crate) header: Header,
    /// Sorted by position.
    pub(crate) leaves: Vec<StoredLeaf>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Header {
    pub(crate) head: Head,
    pub(crate) seen: Vec<Sighting>,
}

#[derive(Debug, Clone)]
pub(crate) struct StoredLeaf {
    pub(crate) position: Position,
    pub(crate) commitment: Digest,
    /// The packed rows, which only the tenant's file can decrypt.
    pub(crate) encrypted: Vec<u8>,
}

impl Entry {
    pub fn record(&self) -> &Record {
        &self.header.head.record
    }

    pub fn head(&self) -> Head {
        self.header.head.clone()
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut body = Vec::new();
        put_slice(&mut body, &canonical(&self.header));
        for leaf in &self.leaves {
            body.extend(leaf.position.0);
            body.extend(leaf.commitment.0);
            put_slice(&mut body, &leaf.encrypted);
        }
        frame(&body, self.record().is_version_2())
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, StoredError> {
        let mut reader = Reader(unframe(bytes)?);
        let header = serde_json::from_slice(reader.slice()?).map_err(|_| StoredError::Damaged)?;
        let mut leaves = Vec::new();
        while !reader.is_empty() {
            let position = Bytes(reader.array()?);
            let commitment = Bytes(reader.array()?);
            leaves.push(StoredLeaf { position, commitment, encrypted: reader.slice()?.to_vec() });
        }
        Ok(Self { header, leaves })
    }
}

pub(crate) fn tree_of(leaves: &[StoredLeaf]) -> Tree {
    Tree::new(leaves.iter().map(|leaf| leaf_hash(&leaf.position.0, &leaf.commitment)).collect())
}
