//! The calls between nodes about missed purges.
//!
//! They need no token, which could not be saved. A node that lies in them can only empty caches.

use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_control::peer_calls::{
    Access, CallError, CallRefusal, Empty, Opaque, PeerCall, Reply, body_of,
};
use graticule_node_mesh::framing::AdminAnswer;

/// Asks for the purges that this node has missed.
pub(super) struct MissedBy(pub(super) NodeName);

pub(super) struct Missed {
    /// How far back the peer knows what was missed, if not from the beginning.
    pub(super) memory: Option<Duration>,
    /// The text of the records.
    pub(super) records: String,
}

/// Asks for the text of the record with this id.
pub(super) struct ReadRecord(pub(super) u64);

/// Makes a peer fetch and keep a record, which is too long for the path of a call.
pub(super) struct CopyRecord {
    pub(super) holder: NodeName,
    pub(super) id: u64,
}

/// Makes a peer ask this node for what it has missed.
pub(super) struct Remind(pub(super) NodeName);

impl PeerCall for MissedBy {
    type Reply = Missed;
    const PREFIX: &'static str = "/v1/missed-purges/of/";

    fn access(&self) -> Access {
        Access::Member
    }

    graticule_node_control::one_argument!();

    fn reply_to_malformed() -> Option<Result<Self::Reply, CallRefusal>> {
        Some(Err(FAILED))
    }
}

impl Reply for Missed {
    fn into_answer(self) -> AdminAnswer {
        let memory = self.memory.map_or("all".to_owned(), |memory| memory.as_millis().to_string());
        AdminAnswer { status: 200, body: format!("{memory}\n{}", self.records).into() }
    }

    fn from_answer(answer: AdminAnswer) -> Result<Self, CallError> {
        let body = body_of(answer, 200)?;
        let text = str::from_utf8(&body).map_err(CallError::malformed)?;
        let (memory, records) = text
            .split_once('\n')
            .ok_or_else(|| CallError::malformed("expected records after the first line"))?;
        let memory_ms =
            (memory != "all").then(|| memory.parse::<u64>()).transpose().map_err(CallError::malformed)?;
        Ok(Self { memory: memory_ms.map(Duration::from_millis), records: records.to_owned() })
    }
}

impl PeerCall for ReadRecord {
    type Reply = Opaque;
    const PREFIX: &'static str = "/v1/missed-purges/record/";

    fn access(&self) -> Access {
        Access::Member
    }

    fn encode(&self) -> String {
        format!("{:x}", self.0)
    }

    fn decode(arguments: &str) -> Option<Self> {
        u64::from_str_radix(arguments, 16).ok().map(Self)
    }

    fn reply_to_malformed() -> Option<Result<Self::Reply, CallRefusal>> {
        Some(Err(FAILED))
    }
}

impl PeerCall for CopyRecord {
    type Reply = Empty<200>;
    const PREFIX: &'static str = "/v1/missed-purges/copy/";

    fn access(&self) -> Access {
        Access::Member
    }

    fn encode(&self) -> String {
        format!("{}/{:x}", self.holder, self.id)
    }

    fn decode(arguments: &str) -> Option<Self> {
        let (holder, id) = arguments.split_once('/')?;
        Some(Self { holder: holder.parse().ok()?, id: u64::from_str_radix(id, 16).ok()? })
    }

    fn reply_to_malformed() -> Option<Result<Self::Reply, CallRefusal>> {
        Some(Err(FAILED))
    }
}

impl PeerCall for Remind {
    type Reply = Empty<200>;
    const PREFIX: &'static str = "/v1/missed-purges/ask/";

    fn access(&self) -> Access {
        Access::Member
    }

    graticule_node_control::one_argument!();

    fn reply_to_malformed() -> Option<Result<Self::Reply, CallRefusal>> {
        Some(Err(FAILED))
    }
}

pub(super) const FAILED: CallRefusal = CallRefusal::Status(404);
