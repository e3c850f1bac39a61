//! The messages between a node and the leader.

use graticule_gossip_core::NodeName;
use graticule_node_routing::budget::BudgetKey;
use minicbor::{Decode, Encode};

use super::portion::{Demand, Portion};
use crate::codec::{self, CodecError};

/// A node's request for leases, and its report of those that it holds.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Ask {
    #[n(0)]
    pub(super) number: AskNumber,
    #[n(1)]
    pub(super) reign: Option<ReignId>,
    /// Whether this reign has granted all leases of the node that are not listed.
    #[n(2)]
    pub(super) is_whole: bool,
    /// Whether the node holds nothing and wants nothing.
    #[n(3)]
    pub(super) is_leaving: bool,
    #[n(4)]
    pub(super) budgets: Vec<Listing>,
}

/// Orders the asks of one node, across restarts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Encode, Decode)]
pub(super) struct AskNumber {
    /// The generation of the process, which is written to disk when it starts.
    #[n(0)]
    pub(super) generation: u64,
    #[n(1)]
    pub(super) sequence: u64,
}

/// Identifies a reign. A term alone does not, because it can occur again in a recovered history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(super) struct ReignId {
    #[n(0)]
    pub(super) term: u64,
    #[n(1)]
    pub(super) voter: u64,
}

/// One budget in an ask.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct Listing {
    #[cbor(n(0), with = "codec::text")]
    pub(super) key: BudgetKey,
    /// The burst of the whole budget in the node's document.
    #[n(1)]
    pub(super) burst: u32,
    #[n(2)]
    pub(super) held: Portion,
    /// `None` if the node wants no lease. Only a node of 0.5.0 sends that, for a budget that is not strict.
    #[n(3)]
    pub(super) demand: Option<Demand>,
    /// A leader of 0.5.0 ignores this.
    #[n(4)]
    pub(super) unspent: Option<Unspent>,
}

/// The tokens that a node has removed from its bucket, because a grant has made its burst smaller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(super) struct Unspent {
    #[n(0)]
    pub(super) tokens: u32,
    /// Identifies that grant by [`Leases::clock`]. The number of its ask would not, because a leader that has
    /// forgotten a silent node decides about a repeated ask again.
    #[n(1)]
    pub(super) decided_at: u64,
}

/// The response to an [`Ask`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Answer {
    #[n(0)]
    pub(super) number: AskNumber,
    #[n(1)]
    pub(super) outcome: AskOutcome,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) enum AskOutcome {
    #[n(0)]
    Leases(#[n(0)] Leases),
    /// The ask has to name this reign.
    #[n(1)]
    OtherReign(#[n(0)] ReignId),
    /// The recipient does not lead. It names the leader, if it knows one.
    #[n(2)]
    NotLeader(#[n(0)] Option<String>),
    /// A process that has started later uses the same node name.
    #[n(3)]
    Superseded,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct Leases {
    /// One for each budget of the ask, in its order.
    #[n(0)]
    pub(super) grants: Vec<Grant>,
    /// Budgets that the node should list soon, because its fair portion has changed.
    #[cbor(n(1), with = "codec::texts")]
    pub(super) outdated: Vec<BudgetKey>,
    /// The leader's clock at the decision, in microseconds.
    #[n(2)]
    pub(super) clock: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(super) struct Grant {
    #[n(0)]
    pub(super) portion: Portion,
    /// Whether the node will get more as soon as others have given it up.
    #[n(1)]
    pub(super) is_partial: bool,
    /// Unspent tokens that come with a larger burst. A node of 0.5.0 ignores them.
    #[n(2)]
    pub(super) tokens: Option<u32>,
}

impl Ask {
    /// The maximum number of budgets in an ask.
    pub const BUDGETS_MAX: usize = 1_024;
    /// The maximum size of an encoded ask or answer.
    pub const BYTES_MAX: usize = Self::BUDGETS_MAX * (BudgetKey::BYTES_MAX + 64);

    pub fn encode(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Decodes an ask, and checks its size.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let ask: Self = codec::decode(bytes)?;
        (ask.budgets.len() <= Self::BUDGETS_MAX).then_some(ask).ok_or(CodecError::TooMany("budgets"))
    }

    /// Returns the answer of a node that is not the leader.
    pub fn redirect(&self, leader: Option<&NodeName>) -> Answer {
        self.answer(AskOutcome::NotLeader(leader.map(ToString::to_string)))
    }

    pub(super) fn answer(&self, outcome: AskOutcome) -> Answer {
        Answer { number: self.number, outcome }
    }
}

codec::encoded!(Answer);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lease::testing::{ask, grant, listing, node};

    // The expected bytes are CBOR (RFC 8949): a structure is the array of its fields, and a variant the array of its
    // number and of the array of its fields.

    #[test]
    fn ask_keeps_its_wire_form() {
        let held = Portion { share: 4, burst: 5 };
        let demand = Some(Demand { current: 6, average: 7 });
        let budgets = vec![Listing { key: "a/b".parse().unwrap(), burst: 9, held, demand, unspent: None }];
        let ask = Ask { reign: Some(ReignId { term: 3, voter: 8 }), budgets, ..ask(2, held) };
        let sent = b"\x85\x82\x01\x02\x82\x03\x08\xf5\xf4\x81\x84\x63a/b\x09\x82\x04\x05\x82\x06\x07";
        assert_eq!(ask.encode(), sent);
        assert_eq!(Ask::decode(sent), Ok(ask));
    }

    #[test]
    fn answers_keep_their_wire_form_and_the_number_of_their_ask() {
        let ask = ask(2, Portion::NONE);
        let grants = vec![grant(Portion { share: 4, burst: 5 }, true)];
        let leases = Leases { grants, outdated: vec!["a/b".parse().unwrap()], clock: 9 };
        let answers: [(Answer, &[u8]); 4] = [
            (ask.answer(AskOutcome::Leases(leases)), b"\x00\x81\x83\x81\x82\x82\x04\x05\xf5\x81\x63a/b\x09"),
            (ask.answer(AskOutcome::OtherReign(ReignId { term: 3, voter: 8 })), b"\x01\x81\x82\x03\x08"),
            (ask.redirect(Some(&node("eu-1"))), b"\x02\x81\x64eu-1"),
            (ask.answer(AskOutcome::Superseded), b"\x03\x80"),
        ];
        for (answer, outcome) in answers {
            let sent = [b"\x82\x82\x01\x02\x82", outcome].concat();
            assert_eq!(answer.encode(), sent, "{answer:?}");
            assert_eq!(Answer::decode(&sent), Ok(answer));
        }
    }

    #[test]
    fn tokens_are_further_fields_that_release_0_5_0_skips() {
        #[derive(Debug, PartialEq, Decode)]
        struct ReleasedListing(#[n(0)] String, #[n(1)] u32, #[n(2)] Portion, #[n(3)] Option<Demand>);
        #[derive(Debug, PartialEq, Decode)]
        struct ReleasedGrant(#[n(0)] Portion, #[n(1)] bool);

        let portion = Portion { share: 4, burst: 5 };
        let unspent = Some(Unspent { tokens: 6, decided_at: 7 });
        let sent = codec::encode(&Listing { burst: 9, demand: None, unspent, ..listing(portion) });
        assert_eq!(sent, b"\x85\x65a/all\x09\x82\x04\x05\xf6\x82\x06\x07");
        assert_eq!(codec::decode(&sent), Ok(ReleasedListing("a/all".to_owned(), 9, portion, None)));

        let sent = codec::encode(&Grant { tokens: Some(6), ..grant(portion, true) });
        assert_eq!(sent, b"\x83\x82\x04\x05\xf5\x06");
        assert_eq!(codec::decode(&sent), Ok(ReleasedGrant(portion, true)));
    }

    #[test]
    fn largest_answer_fits_the_limit() {
        let grant =
            Grant { tokens: Some(u32::MAX), ..grant(Portion { share: u32::MAX, burst: u32::MAX }, true) };
        let key: BudgetKey = "k".repeat(BudgetKey::BYTES_MAX).parse().unwrap();
        let leases = Leases {
            grants: vec![grant; Ask::BUDGETS_MAX],
            outdated: vec![key; Ask::BUDGETS_MAX],
            clock: u64::MAX,
        };
        assert!(
            ask(u64::MAX, Portion::NONE).answer(AskOutcome::Leases(leases)).encode().len() <= Ask::BYTES_MAX
        );
    }

    #[test]
    fn first_ask_after_a_restart_is_newer_than_all_earlier_ones() {
        assert!(AskNumber { generation: 2, sequence: 1 } > AskNumber { generation: 1, sequence: u64::MAX });
    }
}
