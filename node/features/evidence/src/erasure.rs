//! Erases tenants from all chains of a node.

use std::io;
use std::sync::{Arc, Weak};

use graticule_node_data::{DataDirectory, StoreKind};
use graticule_node_state::{ErasedLives, NodeState};

use crate::files::Directory;
use crate::journal::Journal;
use crate::{Recorder, StoreError};

/// Has erasures reach the evidence: that of `recorder`, that from before `[evidence]` was removed, and that put aside.
pub fn register_erasure(data: &DataDirectory, shared: &Arc<NodeState>, recorder: Option<&Arc<Recorder>>) {
    let recorder = recorder.map(Arc::downgrade);
    data.store(StoreKind::Evidence).on_erasure(shared, move |shared, store, round| {
        let recorder = recorder.as_ref().and_then(Weak::upgrade);
        async move {
            if let Some(recorder) = &recorder {
                recorder.erase().await.map_err(io::Error::other)?;
            }
            let unused = recorder.is_none().then(|| store.clone());
            let erasing = round.run(move || {
                let mut directories = store.retired()?.into_iter().chain(unused).map(Directory);
                directories
                    .try_for_each(|directory| erase_unused(&directory, &shared.erased_lives()))
                    .map_err(io::Error::other)
            });
            erasing.await
        }
    });
}

fn erase_unused(directory: &Directory, erased: &ErasedLives) -> Result<(), StoreError> {
    // Its time becomes a gap, as it would after the crash that has left it.
    let journal = Journal::new(directory.clone());
    if journal.read()?.is_some_and(|saved| saved.period.tenants.keys().any(|tenant| tenant.is_among(erased)))
    {
        journal.remove()?;
    }
    directory.tenants().erase(erased)
}
