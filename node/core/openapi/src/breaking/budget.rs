//! Limits the work of comparing two descriptions.

use crate::document::{Document, reference};
use crate::tree::Json;

/// The remaining steps. A step is a schema, a member, or 64 bytes of text. Methods return `None` once none is left.
pub(super) struct Budget(usize);

impl Budget {
    pub(super) fn new() -> Self {
        Self(STEPS_MAX)
    }

    pub(super) fn left(&self) -> usize {
        self.0
    }

    pub(super) fn spend(&mut self, steps: usize) -> Option<()> {
        self.0 = self.0.saturating_sub(steps);
        (self.0 > 0).then_some(())
    }

    pub(super) fn read(&mut self, text: &str) -> Option<()> {
        self.spend(1 + text.len() / 64)
    }

    /// Follows `$ref` to the first value that has none.
    pub(super) fn resolve<'d>(&mut self, document: &'d Document, value: &'d Json) -> Option<&'d Json> {
        self.follow(document, value, |_| false)
    }

    /// Like [`resolve`](Self::resolve), but stops at a value for which `stops` is true.
    pub(super) fn follow<'d>(
        &mut self,
        document: &'d Document,
        value: &'d Json,
        stops: impl Fn(&Json) -> bool,
    ) -> Option<&'d Json> {
        self.spend(0)?;
        let mut last = value;
        for link in document.chain(value) {
            self.read(reference(link).unwrap_or_default())?;
            last = link;
            if stops(link) {
                break;
            }
        }
        Some(last)
    }
}

const STEPS_MAX: usize = 12_000_000;
