//! Retries the translation of a request without the parameters that are configured to be dropped for the target's model.
//!
//! Those parameters are otherwise removed after the translation, so one that the target's format cannot express would fail it.

use std::time::Duration;

use graticule_node_base::envelope::ParameterEdits;

use super::{ModelRequest, Profile, ProviderRequest, Target};
use crate::envelope::{parse, without_paths};
use crate::error::ApiError;

impl ModelRequest<'_> {
    /// Like [`for_target`](Self::for_target). If that fails or loses a hint, it tries again without the parameters that `edits` drop.
    pub fn for_listed_target(
        &self,
        target: &Target<'_>,
        edits: Option<&ParameterEdits>,
        now: Duration,
    ) -> Result<ProviderRequest, ApiError> {
        let mut dropped: Vec<&str> = edits.iter().flat_map(|edits| &edits.drop).map(|path| &**path).collect();
        let profile = Profile { drops_stop: dropped.contains(&"stop"), ..target.profile };
        let target = &Target { profile, ..*target };
        let sent = self.for_target(target, now);
        if sent.as_ref().is_ok_and(|sent| !sent.is_approximate) {
            return sent;
        }
        // The gateway needs the sequences to end the text.
        dropped.retain(|path| *path != "stop");
        let fields = if dropped.is_empty() { None } else { parse((*self.body).as_ref()) };
        let Some(fields) = fields else { return sent };
        let mut reduced = ModelRequest::parse(self.endpoint, without_paths(&fields, &dropped).finish())?;
        reduced.delivery = self.delivery;
        reduced.for_target(target, now)
    }
}
