//! Asks other nodes which events they have delivered, and answers them. No token is needed, because the calls have only
//! hashes of what every node may copy.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_control::peer_calls::{
    Access, Audience, CallRefusal, CallRouter, Deadline, Pace, PeerCall,
};
use tokio::time::Instant;

use crate::Webhooks;
use crate::fact::{Owner, Subject};
use crate::outbox::PeerAnswer;

/// The other nodes, as far as one destination is concerned.
#[derive(Default)]
pub(super) struct OtherSenders {
    /// Until when a node is not asked, because it has not answered or lacks the destination.
    skipped: RefCell<BTreeMap<NodeName, Instant>>,
}

impl OtherSenders {
    /// Returns the answers of the live nodes that have this destination.
    pub(super) async fn ask(
        &self,
        webhooks: &Webhooks,
        destination: &str,
        owner: &Owner,
        subjects: &[Subject],
    ) -> Vec<PeerAnswer> {
        let call = &ReadMarks {
            destination: destination.to_owned(),
            owner: owner.clone(),
            subjects: subjects.to_vec(),
        };
        let view = Arc::clone(&webhooks.peers.view.borrow());
        self.skipped.borrow_mut().retain(|_, until| *until > Instant::now());
        let alive = view.live().map(|live| live.node.clone());
        let nodes: Vec<_> = alive
            .filter(|node| *node != webhooks.peers.node && !self.skipped.borrow().contains_key(node))
            .collect();
        let ask = |node: NodeName| async move { webhooks.peers.ask(&node, call, None).await };
        let answers = webhooks
            .peers
            .ask_all(Audience::Nodes(nodes), Pace::Limited, Deadline::PerNode(ANSWER_TIME_MAX), ask)
            .await;
        for (node, error) in answers.missing {
            let is_without = matches!(error.status(), Some(400..500));
            let time = if is_without { WITHOUT_DESTINATION_SKIPPED } else { SILENT_SKIPPED };
            self.skipped.borrow_mut().insert(node, Instant::now() + time);
        }
        let rank = |(node, mut answer): (NodeName, PeerAnswer)| {
            answer.goes_first = node < webhooks.peers.node;
            answer
        };
        answers.replies.into_iter().map(rank).collect()
    }
}

/// Asks what a node has told a destination about some subjects.
struct ReadMarks {
    destination: String,
    owner: Owner,
    subjects: Vec<Subject>,
}

impl PeerCall for ReadMarks {
    type Reply = PeerAnswer;
    const PREFIX: &'static str = "/v1/webhook-marks/";

    fn access(&self) -> Access {
        Access::Member
    }

    fn encode(&self) -> String {
        let subjects: Vec<_> = self.subjects.iter().map(|subject| subject.0.to_string()).collect();
        let life = self.owner.life.as_deref().unwrap_or_default();
        format!("{}/{}/{life}/{}", self.destination, self.owner.tenant, subjects.join(","))
    }

    fn decode(arguments: &str) -> Option<Self> {
        let [destination, tenant, life, subjects] = arguments.split('/').collect::<Vec<_>>()[..] else {
            return None;
        };
        Some(Self {
            destination: destination.to_owned(),
            owner: Owner { tenant: tenant.to_owned(), life: (!life.is_empty()).then(|| life.to_owned()) },
            subjects: subjects.split(',').filter_map(|subject| subject.parse().ok().map(Subject)).collect(),
        })
    }

    fn reply_to_malformed() -> Option<Result<Self::Reply, CallRefusal>> {
        Some(Err(CallRefusal::Status(404)))
    }
}

pub fn add_calls(router: &mut CallRouter, webhooks: &Arc<Webhooks>) {
    router.add(webhooks, async |webhooks, call: ReadMarks| {
        let mut destinations = webhooks.config().into_iter().flat_map(|config| &config.destinations);
        let at =
            destinations.position(|known| known.name == call.destination).ok_or(CallRefusal::Status(404))?;
        let answering =
            webhooks.with(move |outboxes, _| outboxes.all[at].answer(&call.owner, &call.subjects));
        // The status of the destination has the error.
        answering.await.map_err(|_| CallRefusal::Status(503))
    });
}

const ANSWER_TIME_MAX: Duration = Duration::from_secs(3);
const WITHOUT_DESTINATION_SKIPPED: Duration = Duration::from_secs(30);
const SILENT_SKIPPED: Duration = Duration::from_secs(5);
