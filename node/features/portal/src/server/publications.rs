//! Caches the OpenAPI descriptions that the portal serves to developers, because a large one takes long to derive and compress.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use graticule_node_policy::policy::{Digest, Tenant};
use graticule_node_portal_core::assets::compress;
use tokio::sync::Mutex;

use super::reply::Failure;
use crate::origin::Origin;

#[derive(Debug, Default)]
pub(super) struct Publications {
    /// The one that was used last is at the back.
    entries: Mutex<VecDeque<(Edition, Publication)>>,
    /// Held while one is made, so that pages wait for at most one on the thread that they share.
    making: Mutex<()>,
}

/// The key of the cache: everything that a published description depends on.
#[derive(Debug)]
pub(super) struct Edition {
    /// Every change of its documents makes a new tenant.
    tenant: Weak<Tenant>,
    api: String,
    origin: Origin,
}

#[derive(Debug, Clone)]
pub(super) struct Publication {
    pub(super) text: Bytes,
    pub(super) gzip: Option<Bytes>,
    /// The digest of the text, on which all nodes agree.
    pub(super) digest: Digest,
}

impl Publications {
    pub(super) async fn get_or_make(
        &self,
        edition: Edition,
        make: impl Future<Output = Result<Publication, Failure>>,
    ) -> Result<Publication, Failure> {
        if let Some(publication) = self.get(&edition).await {
            return Ok(publication);
        }
        let _turn = self.making.lock().await;
        if let Some(publication) = self.get(&edition).await {
            return Ok(publication);
        }
        let publication = make.await?;
        let mut entries = self.entries.lock().await;
        entries.push_back((edition, publication.clone()));
        while entries.len() > ENTRIES_MAX
            || entries.iter().map(|(_, kept)| kept.bytes()).sum::<usize>() > BYTES_MAX
        {
            entries.pop_front();
        }
        Ok(publication)
    }

    async fn get(&self, wanted: &Edition) -> Option<Publication> {
        let mut entries = self.entries.lock().await;
        entries.retain(|(edition, _)| edition.tenant.strong_count() > 0);
        let position = entries.iter().position(|(edition, _)| {
            edition.tenant.ptr_eq(&wanted.tenant)
                && edition.api == wanted.api
                && edition.origin == wanted.origin
        })?;
        let (edition, publication) = entries.remove(position)?;
        entries.push_back((edition, publication.clone()));
        Some(publication)
    }
}

impl Edition {
    pub(super) fn new(tenant: &Arc<Tenant>, api: &str, origin: Origin) -> Self {
        Self { tenant: Arc::downgrade(tenant), api: api.to_owned(), origin }
    }
}

impl Publication {
    pub(super) fn of(text: String) -> Self {
        let text = text.into_bytes().into_boxed_slice();
        Self { gzip: compress(&text).map(Bytes::from), digest: Digest::of(&text), text: text.into() }
    }

    fn bytes(&self) -> usize {
        self.text.len() + self.gzip.as_ref().map_or(0, Bytes::len)
    }
}

const ENTRIES_MAX: usize = 256;
const BYTES_MAX: usize = 64 << 20;
