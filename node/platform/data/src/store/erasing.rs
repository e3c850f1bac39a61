//! Erases tenants from a store. Its owner changes the files that it can read, and all others are deleted.

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::{Store, is_temporary};
use crate::erasure::{ErasureError, ErasureOrders, ErasureRound, not_open};
use crate::kind::{Subject, Tenants};

impl Store {
    /// Registers how `owner` erases, without keeping it alive. Whoever opens a store with data of tenants calls this or
    /// [`erasure_orders`](Self::erasure_orders), also while the feature is off. Otherwise, every erasure fails.
    pub fn on_erasure<T, F>(
        &self,
        owner: &Arc<T>,
        erase: impl Fn(Arc<T>, Self, ErasureRound) -> F + Send + Sync + 'static,
    ) where
        T: Send + Sync + 'static,
        F: Future<Output = io::Result<()>> + 'static,
    {
        let owner = Arc::downgrade(owner);
        let inner = Arc::downgrade(&self.0);
        self.state().eraser = Some(Arc::new(move |round| {
            let erasing =
                owner.upgrade().zip(inner.upgrade()).map(|(owner, inner)| erase(owner, Self(inner), round));
            Box::pin(async move { erasing.ok_or_else(not_open)?.await })
        }));
    }

    /// Registers the calling task as the one that erases.
    pub fn erasure_orders(&self) -> ErasureOrders {
        let (orders, eraser) = ErasureOrders::new();
        self.state().eraser = Some(eraser);
        orders
    }

    /// Returns when no file of the store has data of the erased tenants.
    pub async fn erase(&self, round: &ErasureRound) -> Result<(), ErasureError> {
        self.try_erase(round).await.map_err(|cause| ErasureError { kind: self.0.kind, cause })
    }

    async fn try_erase(&self, round: &ErasureRound) -> io::Result<()> {
        let tenants = Arc::clone(&round.tenants);
        let is_erased = move |subject: Subject<'_>| match subject {
            Subject::Tenant(id) => tenants.contains(id),
            Subject::Host(_) | Subject::AnyTenant => !tenants.is_empty(),
        };
        if self.0.kind.row().tenants != Tenants::Nobody {
            // The owner could not save while these are in its way.
            let store = self.clone();
            let is_erased = is_erased.clone();
            round.run(move || store.delete_protected(&is_erased)).await?;
            let eraser = self.state().eraser.clone().ok_or_else(not_open)?;
            eraser(round.clone()).await?;
        }
        let store = self.clone();
        round.run(move || store.delete_temporary().and_then(|()| store.delete_unreadable(&is_erased))).await
    }

    /// Deletes those of the files that no owner looks after whose subject `must_go`.
    pub(crate) fn delete_unreadable(&self, must_go: &dyn Fn(Subject<'_>) -> bool) -> io::Result<()> {
        self.delete_protected(must_go)?;
        let mut files = self.damaged_files()?;
        for copy in self.retired()? {
            copy.delete_temporary()?;
            files.extend(copy.damaged_files()?);
            if self.0.kind.row().tenants != Tenants::Records {
                files.extend(copy.list("")?.into_iter().map(|name| (name.clone(), copy.path(&name))));
            }
        }
        for (_, path) in files.iter().filter(|(name, _)| self.0.kind.subject(name).is_some_and(must_go)) {
            tracing::warn!(
                store = self.0.kind.path(),
                "erasure or residency deletes a file that was put aside"
            );
            self.remove_at(path)?;
        }
        self.review()
    }

    /// Deletes what crashes have left of replacements.
    pub(crate) fn delete_temporary(&self) -> io::Result<()> {
        let own = self.path("");
        let folder = if self.is_folder() { Some(own) } else { own.parent().map(Path::to_owned) };
        for folder in self.0.kind.subfolders().iter().map(|name| self.path(name)).chain(folder) {
            for name in self.names_in(&folder)?.iter().filter(|name| is_temporary(name)) {
                // A file that is being written has its final name after this.
                drop(self.0.volume.replacing.write());
                self.remove_at(&folder.join(name))?;
            }
        }
        Ok(())
    }

    fn delete_protected(&self, must_go: &dyn Fn(Subject<'_>) -> bool) -> io::Result<()> {
        if self.0.kind.row().tenants == Tenants::Records {
            return Ok(());
        }
        for name in self
            .protected_names()
            .iter()
            .filter(|name| !self.awaits_retry(name) && self.0.kind.subject(name).is_some_and(must_go))
        {
            tracing::warn!(
                store = self.0.kind.path(),
                "deleting an unreadable file for erasure or residency"
            );
            self.remove(name)?;
        }
        Ok(())
    }
}
