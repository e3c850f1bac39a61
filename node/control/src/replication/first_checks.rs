//! Checks the signatures of all tenants at a start, on all cores.

use std::collections::BTreeSet;
use std::num::NonZero;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::future::join_all;
use graticule_node_consensus::history::{DocumentPath, UncheckedDocuments};
use graticule_node_runtime::task::{Background, Threads};

/// Returns the paths of the documents that are not accepted; `None` if a check has panicked. Further threads help
/// `background` for as long as it takes.
pub(super) async fn refused(
    unchecked: UncheckedDocuments,
    background: &Background,
    threads: Threads,
) -> Option<BTreeSet<DocumentPath>> {
    let cores = match threads {
        Threads::Own if unchecked.parts() > 1 => std::thread::available_parallelism().map_or(1, NonZero::get),
        _ => 1,
    };
    // If a thread cannot be started, the others do its work.
    let helpers: Vec<_> = (1..cores.min(unchecked.parts()).min(THREADS_MAX))
        .filter_map(|_| Background::start_urgent("signatures", threads).ok())
        .collect();
    let work = Arc::new((unchecked, AtomicUsize::new(0)));
    let checks = helpers.iter().chain([background]).map(|thread| {
        let work = Arc::clone(&work);
        thread.run(move || {
            let (unchecked, next) = &*work;
            let parts = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
            let parts = parts.take_while(|part| *part < unchecked.parts());
            parts.flat_map(|part| unchecked.refused_in(part)).collect::<Vec<_>>()
        })
    });
    let refused: Result<Vec<_>, _> = join_all(checks).await.into_iter().collect();
    Some(refused.ok()?.into_iter().flatten().collect())
}

/// With more threads, reading the documents takes longer than checking them.
const THREADS_MAX: usize = 8;

#[cfg(test)]
mod tests {
    use graticule_node_consensus::history::{Catalogue, Contents, DocumentsInForce, RootSigners};

    use super::*;
    use crate::history::signing_key::SigningKey;

    #[tokio::test]
    async fn every_changed_text_is_found_with_and_without_threads() {
        let home = tempfile::tempdir().unwrap();
        let key = SigningKey::create(&home.path().join("key")).unwrap();
        let mesh = "atlas".parse().unwrap();
        let sign = |number: usize| {
            let path = format!("tenants/t{number:03}.toml").parse().unwrap();
            key.sign(&mesh, path, 1, Some(Contents("signed".into()))).unwrap()
        };
        let mut documents: Vec<_> = (0..1_000).map(sign).collect();
        let mut changed = BTreeSet::new();
        for at in [0, 255, 256, 400, 999] {
            documents[at].contents = Some(Contents("changed".into()));
            changed.insert(documents[at].path.clone());
        }
        let catalogue = Catalogue::found(7, documents, 1, 0);
        for threads in [Threads::Own, Threads::This] {
            let root = RootSigners { mesh: &mesh, keys: &[key.public()] };
            let (_, unchecked) = DocumentsInForce::presumed(&catalogue, &"node-1".parse().unwrap(), root);
            let background = Background::start("test", threads).unwrap();
            assert_eq!(refused(unchecked, &background, threads).await.as_ref(), Some(&changed));
        }
    }
}
