//! The directory `acme` in a node's data. Each host has a file of its own: a database would keep deleted keys.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use graticule_gossip_core::RegionName;
use graticule_node_acme_core::{Accounts, Record, Secret, stable_hash};
use graticule_node_runtime::world::Disk;
use graticule_node_tls::certificates::IssuedChain;
use rustls::sign::CertifiedKey;
use serde::{Deserialize, Serialize};

pub(super) struct Files {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    region: RegionName,
}

/// The first line of a host's file. Key and chain follow in PEM, where other programs find them.
#[derive(Serialize, Deserialize)]
struct Head {
    format: u32,
    #[serde(flatten)]
    record: Record,
}

#[derive(Serialize, Deserialize)]
struct AccountsFile {
    format: u32,
    region: RegionName,
    accounts: Accounts,
}

impl Files {
    pub(super) fn new(disk: Arc<dyn Disk>, data: &Path, region: RegionName) -> Self {
        Self { disk, directory: data.join("acme"), region }
    }

    /// Reads all usable records. The others are copied from peers, or ordered again.
    pub(super) fn records(&self) -> Result<Vec<Record>, String> {
        let directory = self.directory.join(CERTIFICATES);
        let paths = match self.disk.list(&directory) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            listed => listed.map_err(|error| {
                format!("cannot list {}: {error}; correct its permissions", directory.display())
            })?,
        };
        let mut records = Vec::new();
        for path in paths {
            // A crash can leave a temporary file, whose key nothing else would ever delete.
            if path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b".tmp")) {
                let _ = self.disk.remove(&path);
                continue;
            }
            let record = self.disk.read(&path, FILE_BYTES_MAX).ok().and_then(|contents| decode(&contents));
            if let Some(record) =
                record.filter(|record| self.path(&record.host) == path && certified(record).is_ok())
            {
                records.push(record);
            } else {
                tracing::warn!(file = %path.display(), "ignoring an unreadable or damaged certificate");
            }
        }
        Ok(records)
    }

    /// Writes or removes the file of a host.
    pub(super) fn save(&self, host: &str, record: Option<&Record>) -> io::Result<()> {
        let path = self.path(host);
        let Some(record) = record else { return self.remove(&path) };
        let written = self.write(&path, encode(record.clone())?.as_bytes());
        // A full disk must not keep a forbidden key.
        if written.is_err() && record.key.is_none() {
            self.remove(&path)?;
        }
        written
    }

    /// Deletes the files of all other hosts, including those that cannot be read.
    pub(super) fn retain<'h>(&self, hosts: impl Iterator<Item = &'h String>) -> io::Result<()> {
        let kept: std::collections::BTreeSet<_> = hosts.map(|host| self.path(host)).collect();
        let paths = match self.disk.list(&self.directory.join(CERTIFICATES)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            listed => listed?,
        };
        paths.iter().filter(|path| !kept.contains(*path)).try_for_each(|path| self.remove(path))
    }

    /// Reads the accounts. Those of another region, from a disk that was cloned, are deleted.
    pub(super) fn accounts(&self) -> Accounts {
        let path = self.directory.join(ACCOUNTS);
        let contents = self.disk.read(&path, FILE_BYTES_MAX).unwrap_or_default();
        match serde_json::from_slice::<AccountsFile>(&contents) {
            Ok(file) if file.region != self.region => drop(self.remove(&path)),
            Ok(file) if file.format == FORMAT => return file.accounts,
            _ if contents.is_empty() => {}
            _ => tracing::warn!(file = %path.display(), "ignoring damaged ACME accounts"),
        }
        Accounts::default()
    }

    pub(super) fn save_accounts(&self, accounts: Accounts) -> io::Result<()> {
        let file = AccountsFile { format: FORMAT, region: self.region.clone(), accounts };
        self.write(&self.directory.join(ACCOUNTS), &serde_json::to_vec(&file)?)
    }

    fn write(&self, path: &Path, contents: &[u8]) -> io::Result<()> {
        self.disk.create_directory(&self.directory.join(CERTIFICATES))?;
        self.disk.replace(path, contents)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk
            .remove(path)
            .or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
    }

    fn path(&self, host: &str) -> PathBuf {
        let name = if host.len() > NAME_BYTES_MAX {
            format!("{:016x}.pem", stable_hash(host))
        } else {
            format!("{host}.pem")
        };
        self.directory.join(CERTIFICATES).join(name)
    }
}

/// Checks a record from a disk or a peer. Returns what handshakes need if it has a key.
pub(super) fn certified(record: &Record) -> Result<Option<CertifiedKey>, &'static str> {
    let Some(certificate) = &record.certificate else {
        return if record.key.is_none() { Ok(None) } else { Err("is missing") };
    };
    let chain = IssuedChain::parse(&record.host, &certificate.chain)?;
    if chain.not_after != certificate.expires {
        return Err("has another expiry than its record");
    }
    record.key.as_ref().map(|key| chain.with_key(&key.0)).transpose()
}

fn encode(mut record: Record) -> io::Result<String> {
    let key = record.key.take().map(|key| key.0).unwrap_or_default();
    let chain = record
        .certificate
        .as_mut()
        .map(|certificate| std::mem::take(&mut certificate.chain))
        .unwrap_or_default();
    Ok(format!("{}\n{key}{chain}", serde_json::to_string(&Head { format: FORMAT, record })?))
}

fn decode(contents: &[u8]) -> Option<Record> {
    let (head, blocks) = str::from_utf8(contents).ok()?.split_once('\n')?;
    let Head { format, mut record } = serde_json::from_str(head).ok()?;
    let (key, chain) = blocks.split_at(blocks.find(END_OF_KEY).map_or(0, |at| at + END_OF_KEY.len()));
    record.key = (!key.is_empty()).then(|| Secret(key.to_owned()));
    if let Some(certificate) = &mut record.certificate {
        chain.clone_into(&mut certificate.chain);
    }
    (format == FORMAT).then_some(record)
}

const FORMAT: u32 = 1;
const CERTIFICATES: &str = "certificates";
const ACCOUNTS: &str = "accounts.json";
const END_OF_KEY: &str = "-----END PRIVATE KEY-----\n";
const FILE_BYTES_MAX: usize = 128 * 1024;
/// File names have at most 255 bytes.
const NAME_BYTES_MAX: usize = 250;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_1_is_read_and_written_whole() {
        let text = concat!(
            r#"{"format":1,"host":"a.example","certificate":{"counter":7,"serial":"0a","obtained":1,"expires":9,"#,
            r#""directory":"d","account":"a","regions":["eu"]},"progress":{"renews":5,"challenge":"http-01"}}"#,
            "\nkey-----END PRIVATE KEY-----\nchain\n"
        );
        let record = decode(text.as_bytes()).unwrap();
        assert_eq!((record.progress.renews, &*record.certificate.as_ref().unwrap().chain), (5, "chain\n"));
        assert!(record.key.as_ref().unwrap().0.starts_with("key"));
        for record in [Record { key: None, ..record.clone() }, record] {
            assert_eq!(decode(encode(record.clone()).unwrap().as_bytes()), Some(record));
        }
        assert_eq!(decode(text.replace("\"format\":1", "\"format\":2").as_bytes()), None);
    }
}
