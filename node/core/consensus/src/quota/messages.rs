//! The messages about quotas between nodes.

use minicbor::{Decode, Encode};

use crate::codec::{self, CodecError};
use crate::count::CountKey;

/// A request to the leader. Without a history, `Read` and `Reset` go to every node.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Call {
    #[n(0)]
    Report(#[n(0)] Report),
    /// Returns how much is used.
    #[n(1)]
    Read(#[n(0)] Vec<CountKey>),
    /// Sets what is used to 0.
    #[n(2)]
    Reset(#[n(0)] Vec<CountKey>),
}

/// What a node has spent and holds of those quotas in which something has changed.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Report {
    #[n(0)]
    pub(super) number: ReportNumber,
    /// Identifies the time in which one leader has known the node's allowances.
    #[n(1)]
    pub(super) session: Option<u64>,
    /// Whether the node has listed all its accounts in this session.
    #[n(2)]
    pub(super) is_complete: bool,
    /// Whether the node has given up all allowances for good.
    #[n(3)]
    pub(super) is_leaving: bool,
    #[n(4)]
    pub(super) listings: Vec<Listing>,
}

/// Orders the reports of one node, across restarts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub(super) struct ReportNumber {
    #[n(0)]
    pub(super) generation: u64,
    #[n(1)]
    pub(super) sequence: u64,
}

/// One account in a report.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct Listing {
    #[n(0)]
    pub(super) key: CountKey,
    /// What the node has spent in the window.
    #[n(1)]
    pub(super) spent: u64,
    /// The value of `spent` at which its allowance ends.
    #[n(2)]
    pub(super) ceiling: u64,
    /// The node takes no slack under limits up to this one.
    #[n(3)]
    pub(super) tight_limit: u64,
    /// `None` if the node has no use for an allowance.
    #[n(4)]
    pub(super) demand: Option<Demand>,
    /// How much of `spent` it has given back.
    #[n(5)]
    pub(super) refunded: Option<u64>,
    /// The size of the quota, without top-ups, under which the node has spent last.
    #[n(6)]
    pub(super) size: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(super) struct Demand {
    /// The limit in the node's document.
    #[n(0)]
    pub(super) limit: u64,
    /// The sum of the amounts that requests wait for.
    #[n(1)]
    pub(super) wanted: u64,
    /// The amount of one of these requests.
    #[n(2)]
    pub(super) step: u64,
}

/// The response to a [`Call`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Answer {
    /// The recipient does not lead, or is not ready to.
    #[n(0)]
    Unavailable,
    /// Reports have to name this session, and to list all accounts.
    #[n(1)]
    Begin(#[n(0)] u64),
    /// The leader has recorded the report, but waits for other nodes before it grants anything.
    #[n(2)]
    Frozen,
    #[n(3)]
    Grants(#[n(0)] Grants),
    /// One number for each key of the call.
    #[n(4)]
    Used(#[n(0)] Vec<u64>),
}

/// The allowances of a node.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[expect(clippy::struct_field_names, reason = "an answer has grants and recalls")]
pub struct Grants {
    /// One for each listing, in its order.
    #[n(0)]
    pub(super) grants: Vec<Grant>,
    #[n(1)]
    pub(super) recalls: Vec<Recall>,
    /// The number of nodes that report.
    #[n(2)]
    pub(super) nodes: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(super) struct Grant {
    /// What the node has spent. This is more than it has listed if it has forgotten some in a crash.
    #[n(0)]
    pub(super) spent: u64,
    #[n(1)]
    pub(super) ceiling: u64,
    /// What all nodes have used.
    #[n(2)]
    pub(super) used: u64,
    #[n(3)]
    pub(super) tight_limit: u64,
    /// The refunds of the node that `used` allows for.
    #[n(4)]
    pub(super) refunded: Option<u64>,
    /// How much of `used` no top-up pays for.
    #[n(5)]
    pub(super) included: Option<u64>,
}

/// Tells a node to give up an allowance, and to list the account.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct Recall {
    #[n(0)]
    pub(super) key: CountKey,
    #[n(1)]
    pub(super) tight_limit: u64,
}

impl Call {
    /// The maximum number of keys in a call, and of recalls in an answer.
    pub const KEYS_MAX: usize = 512;
    /// The maximum size of an encoded call or answer.
    pub const BYTES_MAX: usize = Self::KEYS_MAX * 320;

    pub fn encode(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Decodes a call, and checks its size.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let call = codec::decode(bytes)?;
        let keys = match &call {
            Self::Report(report) => report.listings.len(),
            Self::Read(keys) | Self::Reset(keys) => keys.len(),
        };
        (keys <= Self::KEYS_MAX).then_some(call).ok_or(CodecError::TooMany("quotas"))
    }
}

codec::encoded!(Answer);

#[cfg(test)]
mod tests {
    use graticule_node_routing::quota::CountName;

    use super::*;

    const MAX: u64 = u64::MAX;

    fn longest_key() -> CountKey {
        CountKey { name: "k".repeat(CountName::BYTES_MAX).parse().unwrap(), start_s: MAX, end_s: MAX }
    }

    #[test]
    fn largest_messages_fit_the_limit() {
        let demand = Some(Demand { limit: MAX, wanted: MAX, step: MAX });
        let listing = Listing {
            key: longest_key(),
            spent: MAX,
            ceiling: MAX,
            tight_limit: MAX,
            demand,
            refunded: Some(MAX),
            size: Some(MAX),
        };
        let call = Call::Report(Report {
            number: ReportNumber { generation: MAX, sequence: MAX },
            session: Some(MAX),
            is_complete: true,
            is_leaving: true,
            listings: vec![listing; Call::KEYS_MAX],
        });
        let answer = Answer::Grants(Grants {
            grants: vec![
                Grant {
                    spent: MAX,
                    ceiling: MAX,
                    used: MAX,
                    tight_limit: MAX,
                    refunded: Some(MAX),
                    included: Some(MAX)
                };
                Call::KEYS_MAX
            ],
            recalls: vec![Recall { key: longest_key(), tight_limit: MAX }; Call::KEYS_MAX],
            nodes: u32::MAX,
        });
        assert!(call.encode().len().max(answer.encode().len()) <= Call::BYTES_MAX);
        assert_eq!(Call::decode(&call.encode()), Ok(call));
        assert_eq!(Answer::decode(&answer.encode()), Ok(answer));
    }

    #[test]
    fn call_with_too_many_keys_is_refused() {
        assert!(Call::decode(&Call::Read(vec![longest_key(); Call::KEYS_MAX + 1]).encode()).is_err());
    }
}
