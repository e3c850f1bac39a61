//! Finds the pairs of a directory by the file names of Graticule, certbot, lego and cert-manager.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use graticule_node_runtime::world::Disk;

/// The files of a pair. One of them may be missing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PairPaths {
    pub(super) certificate: PathBuf,
    pub(super) key: PathBuf,
    /// Whether another program writes the files. Such programs leave certificates with overlapping names behind.
    pub(super) is_managed: bool,
}

/// Returns the subdirectories among the `entries` of a directory, each followed by the files of its pair. Beside
/// pairs of the directory itself there are none, because they may be backups.
pub(super) fn nested_paths(disk: &dyn Disk, entries: &[PathBuf]) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    if entries.iter().any(|path| pair_name(path).is_some()) {
        return paths;
    }
    // Kubernetes keeps the versions of a volume in hidden directories.
    for entry in entries.iter().filter(|path| file_name(path).is_some_and(|name| !name.starts_with('.'))) {
        paths.push(entry.clone());
        let files = disk.list(entry).unwrap_or_default();
        paths.extend(files.into_iter().filter(|path| fixed_names(path).is_some()));
    }
    paths
}

/// Returns the pairs by name. `files` are the entries of `directory` and their [`nested_paths`].
pub(super) fn pairs(directory: &Path, files: &[PathBuf]) -> BTreeMap<String, PairPaths> {
    let (own, nested): (Vec<_>, Vec<_>) = files.iter().partition(|path| path.parent() == Some(directory));
    let listed: BTreeSet<_> = own.iter().filter_map(|path| file_name(path)).collect();
    let own = own.iter().filter_map(|path| own_pair(directory, pair_name(path)?, &listed));
    let nested = nested.iter().filter_map(|path| {
        let subdirectory = path.parent()?;
        Some((file_name(subdirectory)?, managed(subdirectory, fixed_names(path)?)))
    });
    let pairs: BTreeMap<_, _> = own.chain(nested).collect();
    pairs.into_iter().take(PAIRS_MAX).map(|(name, paths)| (name.to_owned(), paths)).collect()
}

/// Returns the pair that `NAME.pem` or `NAME.key` belongs to, or `None` if the file only accompanies one.
fn own_pair<'n>(directory: &Path, name: &'n str, listed: &BTreeSet<&str>) -> Option<(&'n str, PairPaths)> {
    let [pem, crt, key] = ["pem", "crt", "key"].map(|extension| format!("{name}.{extension}"));
    if !listed.contains(&*key) {
        let is_certbot =
            CERTBOT.iter().any(|file| listed.contains(file)) && !listed.contains("fullchain.key");
        match name {
            "fullchain" | "privkey" if is_certbot => return Some(("fullchain", managed(directory, CERTBOT))),
            "cert" | "chain" if is_certbot => return None,
            "tls-combined" if listed.contains("tls.key") => return None,
            _ => {}
        }
    }
    let is_managed = listed.contains(&*crt) && !listed.contains(&*pem);
    let certificate = directory.join(if is_managed { crt } else { pem });
    Some((name, PairPaths { certificate, key: directory.join(key), is_managed }))
}

fn managed(directory: &Path, [certificate, key]: [&str; 2]) -> PairPaths {
    PairPaths { certificate: directory.join(certificate), key: directory.join(key), is_managed: true }
}

/// Returns `NAME` of `NAME.pem` and `NAME.key`. `NAME.crt` alone makes no pair: issuers have such files.
fn pair_name(path: &Path) -> Option<&str> {
    path.extension().filter(|extension| *extension == "pem" || *extension == "key")?;
    path.file_stem()?.to_str()
}

/// Returns the names of certificate and key if `path` is one of them, for programs that always use the same.
fn fixed_names(path: &Path) -> Option<[&'static str; 2]> {
    [CERTBOT, CERT_MANAGER].into_iter().find(|names| names.iter().any(|name| path.ends_with(name)))
}

fn file_name(path: &Path) -> Option<&str> {
    path.file_name()?.to_str()
}

const CERTBOT: [&str; 2] = ["fullchain.pem", "privkey.pem"];
const CERT_MANAGER: [&str; 2] = ["tls.crt", "tls.key"];
/// Maximum number of pairs in one directory.
const PAIRS_MAX: usize = 10_000;
