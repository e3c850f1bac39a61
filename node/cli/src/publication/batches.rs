//! Divides a large change into parts that fit into the log, and after each of which the documents are valid.

use std::collections::BTreeMap;
use std::sync::Arc;

use graticule_node_api::history::{NewRevision, SignedDocument};
use graticule_node_consensus::history::{DocumentKind, DocumentPath, Entry};
use graticule_node_policy::document::{DocumentCache, TenantDocument, check_tenant};
use graticule_node_reader::source::Source;

use crate::Failure;
use crate::published::{Difference, PublishedDocuments, named_files};

/// Returns the changes that publish `revisions`. Fails before anything is published if there are no such changes.
pub(crate) fn batches(
    published: &PublishedDocuments,
    revisions: Vec<NewRevision>,
) -> Result<Vec<Vec<NewRevision>>, Failure> {
    if revisions.iter().map(size).sum::<usize>() <= BATCH_BYTES_MAX {
        return Ok(Vec::from_iter((!revisions.is_empty()).then_some(revisions)));
    }
    let (fleet, others): (Vec<_>, Vec<_>) =
        revisions.into_iter().partition(|revision| kind(revision) == DocumentKind::Fleet);
    let groups = groups(others);
    // The fleet document comes last if it removes what tenants use, and first if it adds what they need.
    let fleet_last = pack(groups.iter().chain([&fleet]));
    let Err(problem) = check_each(published, &fleet_last) else { return Ok(fleet_last) };
    let fleet_first = pack([&fleet].into_iter().chain(&groups));
    check_each(published, &fleet_first).map(|()| fleet_first).map_err(|_| {
        Failure::Failed(format!(
            "the change exceeds {} MiB, and cannot be divided so that every part leaves valid documents: {problem}\n\
             nothing was published: publish some of the files first",
            BATCH_BYTES_MAX >> 20
        ))
    })
}

/// Returns the revisions that belong together: each plan and tenant with the changed files that it names. Plans come
/// before their tenants, tenants that give up requests before those that may take them over, and plans and files are
/// removed when no tenant names them any more.
fn groups(revisions: Vec<NewRevision>) -> Vec<Vec<NewRevision>> {
    let (files, mut tenants): (Vec<_>, Vec<_>) =
        revisions.into_iter().partition(|revision| kind(revision) == DocumentKind::File);
    let mut files: BTreeMap<_, _> =
        files.into_iter().map(|file| (file.document.path.clone(), file)).collect();
    tenants.sort_by_cached_key(|revision| match [&revision.fallback, &revision.document].map(parsed) {
        _ if matches!(kind(revision), DocumentKind::Plan(_)) => {
            if revision.document.text.is_some() {
                0
            } else {
                4
            }
        }
        [_, None] => 1,
        [Some(old), Some(new)] if !old.has_claims_of(&new) => 2,
        _ => 3,
    });
    let with_files = |tenant: NewRevision| {
        let SignedDocument { path, text, .. } = &tenant.document;
        let named =
            path.parse().ok().zip(text.as_ref()).map_or_default(|(path, text)| named_files(&path, text));
        named.iter().filter_map(|path| files.remove(path)).chain([tenant]).collect()
    };
    let mut groups: Vec<Vec<_>> = tenants.into_iter().map(with_files).collect();
    groups.extend(files.into_values().map(|file| vec![file]));
    groups
}

/// Fills batches in order. A group is divided only if it fits into none.
fn pack<'r>(groups: impl Iterator<Item = &'r Vec<NewRevision>>) -> Vec<Vec<NewRevision>> {
    let mut batches: Vec<Vec<NewRevision>> = Vec::new();
    let mut free_bytes = 0;
    for group in groups {
        let bytes = group.iter().map(size).sum::<usize>();
        // Only fleets that can receive long entries accept such a file. It then takes effect with its document.
        if bytes <= LONG_BATCH_BYTES_MAX && group.iter().any(has_long_file) {
            batches.push(group.clone());
            free_bytes = 0;
            continue;
        }
        if bytes > free_bytes {
            free_bytes = 0;
        }
        for revision in group {
            if let Some(batch) = batches.last_mut().filter(|_| size(revision) <= free_bytes) {
                batch.push(revision.clone());
            } else {
                batches.push(vec![revision.clone()]);
                free_bytes = BATCH_BYTES_MAX;
            }
            free_bytes = free_bytes.saturating_sub(size(revision));
        }
    }
    batches
}

/// Returns the first error in the documents after any batch but the last.
fn check_each(published: &PublishedDocuments, batches: &[Vec<NewRevision>]) -> Result<(), String> {
    let difference = |revision: &NewRevision| {
        Some(Difference { path: revision.document.path.parse().ok()?, text: revision.document.text.clone() })
    };
    let mut differences = Vec::new();
    let mut cache = DocumentCache::default();
    for batch in batches.iter().take(batches.len().saturating_sub(1)) {
        differences.extend(batch.iter().filter_map(difference));
        if let Err(found) = published.load_reusing(&differences, &mut cache) {
            return Err(found
                .iter()
                .find(|diagnostic| diagnostic.is_error())
                .map_or_default(ToString::to_string));
        }
    }
    Ok(())
}

fn kind(revision: &NewRevision) -> DocumentKind {
    revision.document.path.parse().map_or(DocumentKind::File, |path: DocumentPath| path.kind())
}

fn parsed(signed: &SignedDocument) -> Option<Arc<TenantDocument>> {
    check_tenant(&Source::new("tenant.toml", signed.text.as_deref()?), None).0
}

fn has_long_file(revision: &NewRevision) -> bool {
    let texts = [&revision.document.text, &revision.fallback.text];
    texts.into_iter().flatten().any(|text| text.len() > Source::BYTES_MAX)
}

/// Returns an upper bound for the bytes of a revision in the log.
fn size(revision: &NewRevision) -> usize {
    [&revision.document, &revision.fallback]
        .map(|signed| signed.text.as_ref().map_or(0, String::len) + SIGNATURE_BYTES_MAX)
        .iter()
        .sum()
}

/// Leaves room in an entry of the log.
const BATCH_BYTES_MAX: usize = 3 << 20;
const LONG_BATCH_BYTES_MAX: usize = Entry::BYTES_MAX - (1 << 20);
/// The path, version, key and signature of a document.
const SIGNATURE_BYTES_MAX: usize = 512;

#[cfg(test)]
mod tests {
    use graticule_node_link::testing::FLEET;

    use super::*;
    use crate::published::testing::{Directory, text};

    /// Returns the paths in each batch that publishes the directory.
    fn divided(directory: &Directory, published: &PublishedDocuments) -> Vec<String> {
        let batches = batches(published, directory.revisions(published)).unwrap();
        let paths = |batch: &Vec<NewRevision>| {
            batch.iter().map(|new| &*new.document.path).collect::<Vec<_>>().join(" ")
        };
        batches.iter().map(|batch| paths(batch).replace("tenants/", "").replace(".toml", "")).collect()
    }

    /// Writes a tenant with lists of 1 MB each.
    fn write_with_lists(directory: &Directory, id: &str, lists: &[&str]) {
        for list in lists {
            directory.write(list, &format!("{}192.0.2.0/24\n", "# filler.\n".repeat(100_000)));
        }
        let lists: Vec<_> = lists.iter().map(|list| format!("'file:{list}'")).collect();
        directory.write(
            &format!("tenants/{id}.toml"),
            &format!("{}[networks]\ndeny = [{}]\n", text(id), lists.join(", ")),
        );
    }

    #[test]
    fn tenants_stay_with_their_files_whatever_these_are_called() {
        let directory = Directory::new();
        let published = directory.found();
        assert!(divided(&directory, &published).is_empty());
        write_with_lists(&directory, "umbrella", &["z1", "z2"]);
        write_with_lists(&directory, "wayne", &["a1", "z2", "z3"]);
        write_with_lists(&directory, "zorg", &["z4", "z5", "z6", "z7"]);
        assert_eq!(divided(&directory, &published), ["z1 z2 umbrella", "a1 z3 wayne", "z4 z5 z6", "z7 zorg"]);
    }

    #[test]
    fn files_are_removed_after_the_tenants_that_have_named_them() {
        let directory = Directory::new();
        write_with_lists(&directory, "zorg", &["a1", "a2", "a3", "a4"]);
        let published = directory.found();
        directory.write("tenants/zorg.toml", &text("zorg"));
        assert_eq!(divided(&directory, &published), ["zorg a1 a2 a3", "a4"]);
    }

    #[test]
    fn host_is_given_up_and_a_region_added_before_a_tenant_needs_them() {
        let directory = Directory::new();
        directory.write("tenants/zorg.toml", &text("zorg"));
        let published = directory.found();
        directory.write(
            "fleet.toml",
            &format!("{FLEET}\n[regions.new]\ncountry = 'FR'\nlatitude = 48\nlongitude = 2\n"),
        );
        directory.write("tenants/zorg.toml", &text("zorg").replace("zorg.example", "other.example"));
        let heir = text("beta").replace("beta.example", "zorg.example")
            + "[pools.new]\nbackends = ['10.0.0.1:80']\n";
        directory.write("tenants/beta.toml", &heir);
        write_with_lists(&directory, "gamma", &["a1", "a2", "a3", "a4"]);
        assert_eq!(divided(&directory, &published)[0], "fleet zorg beta");
    }
}
