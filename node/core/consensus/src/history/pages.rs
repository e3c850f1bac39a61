//! Encodes the records of a catalogue as a stream of pages, so that no node holds all of them in one message.
//!
//! Each page is its length in four bytes, and a [`Response::Update`] with the next records. The length 0 ends the
//! stream. All pages come from one catalogue, however the history changes meanwhile.

use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};

use super::catalogue::{Catalogue, CatalogueUpdate, PageCursor};
use super::contents::Contents;
use super::messages::Response;
use crate::CodecError;

/// Yields the encoded pages. Each takes milliseconds to encode.
#[derive(Debug)]
pub struct Pages {
    catalogue: Arc<Catalogue>,
    since: u64,
    snapshot: Option<Contents>,
    /// `None` after the last page.
    cursor: Option<PageCursor>,
}

/// The reason why a stream of pages cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PageError {
    #[error("the records end before their last page")]
    Interrupted,
    #[error("a page of records is malformed: {0}")]
    Malformed(#[from] CodecError),
    #[error("expected pages of records from one state of the history")]
    Unexpected,
}

impl Pages {
    /// Begins with the records that were modified after the entry at `since`. See [`Response::Update`] for `snapshot`.
    pub fn new(catalogue: Arc<Catalogue>, since: u64, snapshot: Option<Contents>) -> Self {
        Self { catalogue, since, snapshot, cursor: Some(PageCursor::default()) }
    }

    pub fn is_finished(&self) -> bool {
        self.cursor.is_none()
    }

    /// Returns the records and the snapshot in a stream, which may be divided anywhere.
    pub fn decode(
        stream: impl IntoIterator<Item = Bytes>,
    ) -> Result<(CatalogueUpdate, Option<Contents>), PageError> {
        let mut reader = Reader { chunks: stream.into_iter(), buffer: BytesMut::new() };
        let (mut update, snapshot) = decode_page(&reader.page()?.ok_or(PageError::Unexpected)?)?;
        while let Some(page) = reader.page()? {
            update = update.followed_by(decode_page(&page)?.0).ok_or(PageError::Unexpected)?;
        }
        Ok((update, snapshot))
    }
}

impl Iterator for Pages {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let (update, cursor) = self.catalogue.page(self.since, &self.cursor.take()?);
        self.cursor = cursor;
        let page = Response::Update { update, snapshot: self.snapshot.take() }.encode();
        let end: &[u8] = if self.is_finished() { &[0; LENGTH_BYTES] } else { &[] };
        Some([&(page.len() as u32).to_be_bytes()[..], &page, end].concat().into())
    }
}

struct Reader<I> {
    chunks: I,
    buffer: BytesMut,
}

impl<I: Iterator<Item = Bytes>> Reader<I> {
    fn page(&mut self) -> Result<Option<BytesMut>, PageError> {
        self.fill(LENGTH_BYTES)?;
        let bytes = self.buffer.get_u32() as usize;
        self.fill(bytes)?;
        Ok((bytes > 0).then(|| self.buffer.split_to(bytes)))
    }

    fn fill(&mut self, bytes: usize) -> Result<(), PageError> {
        while self.buffer.len() < bytes {
            self.buffer.extend_from_slice(&self.chunks.next().ok_or(PageError::Interrupted)?);
        }
        Ok(())
    }
}

fn decode_page(page: &[u8]) -> Result<(CatalogueUpdate, Option<Contents>), PageError> {
    match Response::decode(page)? {
        Response::Update { update, snapshot } => Ok((update, snapshot)),
        _ => Err(PageError::Unexpected),
    }
}

const LENGTH_BYTES: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::RootSigners;
    use crate::history::testing::{Author, append, founded, immediate, mesh};

    fn publish(catalogue: &mut Catalogue, file: &str, version: u64) {
        append(catalogue, [immediate(Author::new(1).rewrite(file, version, |_| "x".repeat(600_000)))]);
    }

    /// Returns a history of three pages.
    fn large() -> Arc<Catalogue> {
        let mut catalogue = founded(&Author::new(1));
        for file in ["a", "b", "c", "d", "e"] {
            publish(&mut catalogue, file, 1);
        }
        Arc::new(catalogue)
    }

    #[test]
    fn pages_have_all_records_however_they_are_divided() {
        let catalogue = large();
        let snapshot = Some(Contents("voters".into()));
        for (since, count) in [(0, 3), (6, 1), (u64::MAX, 1)] {
            let pages: Vec<_> = Pages::new(Arc::clone(&catalogue), since, snapshot.clone()).collect();
            assert_eq!(pages.len(), count);
            let decoded = Pages::decode(pages.concat().chunks(1_001).map(Bytes::copy_from_slice));
            assert!(decoded == Ok((catalogue.since(since), snapshot.clone())), "since {since}");
        }
    }

    #[test]
    fn interrupted_transfer_yields_no_records() {
        let pages: Vec<_> = Pages::new(large(), 0, None).collect();
        let stream = Bytes::from(pages.concat());
        for end in [0, 2, 100, pages[0].len(), pages[0].len() + 4, stream.len() - 4, stream.len() - 1] {
            assert_eq!(Pages::decode([stream.slice(..end)]).err(), Some(PageError::Interrupted), "{end}");
        }
    }

    #[test]
    fn changes_during_a_transfer_arrive_with_the_next() {
        let mut source = large();
        let mut pages = Pages::new(Arc::clone(&source), 0, None);
        let first = pages.next();
        for file in ["a", "e"] {
            publish(Arc::make_mut(&mut source), file, 3);
        }
        let mixed = first.clone().into_iter().chain(Pages::new(Arc::clone(&source), 0, None).skip(1));
        assert_eq!(Pages::decode(mixed).err(), Some(PageError::Unexpected));

        let root = RootSigners { mesh: &mesh(), keys: &[Author::new(1).key()] };
        let mut copy = Catalogue::default();
        copy.reconcile(Pages::decode(first.into_iter().chain(pages)).unwrap().0, root).unwrap();
        assert!(copy.encode_all() == large().encode_all(), "it has the state at the first page");
        let (rest, _) = Pages::decode(Pages::new(Arc::clone(&source), copy.index(), None)).unwrap();
        copy.install(rest, root, None).unwrap();
        assert!(copy.encode_all() == source.encode_all(), "it has caught up");
    }
}
