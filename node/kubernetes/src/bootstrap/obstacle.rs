//! Why a Job neither continues nor replaces a lost history, and what the operator can do.

use super::record::{ACCEPT_LOSS, Record};
use super::settings::{InvalidSettings, Settings};

/// Why the Job changes nothing.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Obstacle {
    #[error(
        "{0} does not answer, and its volume may have the history; start that pod, or delete the claim data-{0}"
    )]
    Silent(String),
    #[error("most voters still have their disks, but elect no leader; check the network between the pods")]
    VotersRemain,
    #[error(
        "{0} has lost the history, but has the same claim as before; mount its former disk, or delete the claim data-{0} and the pod"
    )]
    SameVolume(String),
    #[error("the pods have different histories; compare `graticule history show` at each, and recover one")]
    Conflict,
    #[error("{0} belongs to the fleet, and may have the history, so let the pods reach it")]
    OtherMember(String),
    #[error("the history is lost, and had {0}, which the controller would not publish again")]
    Irreplaceable(String),
    #[error("the history is lost, and controller.awaitRestore is set; run `graticule snapshot restore`")]
    AwaitsRestore,
}

/// Fails if a new history would drop a part of the recorded one, unless the operator has accepted that.
///
/// The setup Job runs at every upgrade, also at an automatic one, so an upgrade alone is no consent.
pub(super) fn check_replaceable(settings: &Settings, record: &Record) -> anyhow::Result<()> {
    match Obstacle::to_new_history(record) {
        Some(obstacle) if !record.is_loss_accepted => anyhow::bail!(obstacle.with_remedies(settings)),
        _ => Ok(()),
    }
}

impl Obstacle {
    /// Returns what a new history would drop of the recorded one.
    pub(super) fn to_new_history(record: &Record) -> Option<Self> {
        let other_member = record.other_member.clone().map(Self::OtherMember);
        other_member.or_else(|| record.irreplaceable.clone().map(Self::Irreplaceable))
    }

    /// Returns an error that ends the Job, unless the obstacle may pass by itself.
    pub(super) fn into_error(self, settings: &Settings) -> anyhow::Error {
        match self {
            Self::Silent(_) | Self::VotersRemain | Self::SameVolume(_) => self.into(),
            Self::OtherMember(_) | Self::Irreplaceable(_) => {
                InvalidSettings(self.with_remedies(settings)).into()
            }
            Self::Conflict | Self::AwaitsRestore => InvalidSettings(self.to_string()).into(),
        }
    }

    fn with_remedies(&self, settings: &Settings) -> String {
        let (namespace, secret) = (&settings.namespace, settings.record_secret());
        format!(
            "{self}; to get a lost history back, run `graticule history recover` if a pod has a copy, or \
             `graticule snapshot restore` if you have a backup; to begin a new one instead, run \
             `kubectl annotate secret -n {namespace} {secret} {ACCEPT_LOSS}=true` and `helm upgrade`"
        )
    }
}
