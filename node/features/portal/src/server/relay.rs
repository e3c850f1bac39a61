//! Passes a form to a node that can sign, and applies the forms of other nodes.
//!
//! Calls between nodes are short, and a change can take long. So the sender repeats its call until it has the outcome,
//! and the [`ReceivedForms`] of the receiver let only the first call start anything. A form names the process that it is for,
//! so neither another node nor the same one after a restart accepts it.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_control::peer_calls::{Access, CallRefusal, Opaque, PeerCall, Preference, first_reply};
use graticule_node_control::problems::ProblemKind;
use graticule_node_control::regional::{find_tenant, is_permitted};
use graticule_node_policy::policy::TenantId;
use graticule_node_portal_core::form::Fields;
use graticule_node_portal_core::route::Route;
use graticule_node_portal_core::seal::{Keys, Sealed};
use graticule_node_runtime::task;
use graticule_node_state::PortalRequest;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use super::outcome::{self, Outcome};
use super::reply::Failure;
use super::visit::{Member, Visit};
use super::{PortalServer, random};
use crate::origin::Origin;
use crate::secrets::keys_of;

mod received_forms;

use received_forms::{Entry, ReceivedForms};

#[derive(Debug, Default)]
pub(super) struct Relay {
    /// The node that has accepted the last form, and is asked first.
    last_signer: Mutex<Option<NodeName>>,
    /// Differs for each start of each node.
    process: OnceLock<Id>,
    received: ReceivedForms<Outcome>,
}

type Id = [u8; 16];

#[derive(Serialize, Deserialize)]
enum Question {
    CanSign,
    Apply(Form),
}

/// A form as the browser has sent it.
#[derive(Serialize, Deserialize)]
struct Form {
    id: Id,
    process: Id,
    sealed_session: String,
    path: String,
    body: String,
}

#[derive(Serialize, Deserialize)]
enum Answer {
    CanSign {
        process: Id,
    },
    CannotSign,
    /// The form is not applied, because too many others are.
    Busy,
    Pending,
    /// The form was for a process that has ended.
    Restarted,
    Done(Outcome),
}

/// A [`Question`], sealed with the keys of a tenant. The reply is a sealed [`Answer`].
pub(super) struct SealedQuestion {
    tenant: TenantId,
    question: String,
}

impl PeerCall for SealedQuestion {
    type Reply = Opaque;
    const PREFIX: &'static str = "/v1/regional/*/forms/";

    fn access(&self) -> Access {
        Access::RegionsOf(self.tenant.clone())
    }

    fn encode(&self) -> String {
        format!("{}/{}", self.tenant, self.question)
    }

    fn decode(arguments: &str) -> Option<Self> {
        let (tenant, question) = arguments.split_once('/')?;
        Some(Self { tenant: tenant.parse().ok()?, question: question.to_owned() })
    }
}

impl Sealed for Question {
    const PURPOSE: &'static str = "question";
    const LIFETIME_S: u64 = 60;
}

impl Sealed for Answer {
    const PURPOSE: &'static str = "answer";
    const LIFETIME_S: u64 = 60;
}

/// Has a form applied by one other node.
pub(super) async fn submit(member: &Member, request: &PortalRequest) -> Result<Outcome, Failure> {
    let body = str::from_utf8(&request.body).ok().filter(|body| body.len() <= BODY_BYTES_MAX);
    let body = body.ok_or_else(|| Failure::new(413, "The form is too large. Nothing was changed."))?;
    let found = timeout(SEARCH_TIME_MAX, find_signer(member)).await.ok().flatten();
    let Visit { server, tenant, .. } = &member.visit;
    server.unsigned.record(&tenant.id, found.is_some(), server.world.clock.now());
    let (node, process) = found.ok_or_else(|| Failure::new(503, NO_SIGNER))?;
    let form = Form {
        id: random()?,
        process,
        sealed_session: member.sealed_session.clone(),
        path: request.target.path().to_owned(),
        body: body.to_owned(),
    };
    let question = member.visit.seal(&member.keys, &Question::Apply(form))?;
    let outcome = timeout(OUTCOME_TIME_MAX, follow(member, &node, &question)).await;
    outcome.ok().flatten().ok_or_else(|| Failure::new(504, UNKNOWN_OUTCOME))
}

/// Returns a node of a permitted region that can sign, and has the same keys for the tenant.
async fn find_signer(member: &Member) -> Option<(NodeName, Id)> {
    let Visit { server, policy, tenant, .. } = &member.visit;
    let last_signer = || server.relay.last_signer.lock();
    let last = last_signer().clone();
    let view = Arc::clone(&server.peers.view.borrow());
    let mut nodes: Vec<_> = view
        .live()
        .filter(|other| other.node != server.peers.node && is_permitted(policy, tenant, &other.region))
        .collect();
    nodes.sort_by_key(|other| {
        (Some(&other.node) != last.as_ref(), other.draining, other.region != server.peers.region)
    });
    let question = &member.visit.seal(&member.keys, &Question::CanSign).ok()?;
    let can_sign = |node: NodeName| async move {
        let Answer::CanSign { process } = ask(member, &node, question).await? else { return None };
        Some((node, process))
    };
    let nodes = nodes.into_iter().map(|other| other.node.clone()).collect();
    let (node, process) = first_reply(nodes, Preference::Fastest, can_sign).await?;
    *last_signer() = Some(node.clone());
    Some((node, process))
}

/// Repeats a question until its form has an outcome. Returns `None` if that cannot be known.
async fn follow(member: &Member, node: &NodeName, question: &str) -> Option<Outcome> {
    let mut last_answer = Instant::now();
    loop {
        match ask(member, node, question).await {
            Some(Answer::Done(outcome)) => return Some(outcome),
            Some(Answer::Busy) => return Some(Failure::new(503, BUSY).into()),
            Some(Answer::Pending) => last_answer = Instant::now(),
            None if last_answer.elapsed() < SILENCE_MAX => sleep(RETRY_PAUSE).await,
            _ => return None,
        }
    }
}

async fn ask(member: &Member, node: &NodeName, question: &str) -> Option<Answer> {
    let Visit { server, tenant, now_s, .. } = &member.visit;
    let call = SealedQuestion { tenant: tenant.id.clone(), question: question.to_owned() };
    let Opaque(answer) = server.peers.ask(node, &call, None).await.ok()?;
    member.keys.open(str::from_utf8(&answer).ok()?, *now_s).ok()
}

pub(super) async fn answer_peer(
    server: &Arc<PortalServer>,
    call: SealedQuestion,
) -> Result<Opaque, CallRefusal> {
    let SealedQuestion { tenant: id, question } = call;
    let answering = async {
        let (policy, tenant) = find_tenant(&server.shared, &id)?;
        let is_served = is_permitted(&policy, &tenant, &server.peers.region)
            && !tenant.suspended
            && !server.shared.confirmations.have_expired(&tenant, &*server.world.clock);
        if !is_served {
            return None;
        }
        let keys = keys_of(&server.secrets, &tenant).await.ok()?;
        let visit = Visit {
            server: Arc::clone(server),
            policy,
            tenant,
            origin: Origin { is_secure: true, port: None },
            query: Fields::default(),
            now_s: server.shared.time.now_s(&*server.world.clock),
        };
        let answer = answer(&visit, &keys, keys.open(&question, visit.now_s).ok()?).await?;
        visit.seal(&keys, &answer).ok()
    };
    let Some(sealed) = answering.await else {
        let detail = format!("this node does not serve the portal of `{id}`, or has other keys for it");
        return Err(ProblemKind::NoPortal.with(detail).into());
    };
    Ok(Opaque(sealed.into()))
}

async fn answer(visit: &Visit, keys: &Keys, question: Question) -> Option<Answer> {
    let relay = &visit.server.relay;
    let drawn = random().ok()?;
    let process = *relay.process.get_or_init(|| drawn);
    let form = match question {
        Question::CanSign if visit.server.applications.publisher.can_sign() => {
            return Some(Answer::CanSign { process });
        }
        Question::CanSign => return Some(Answer::CannotSign),
        Question::Apply(form) if form.process != process => return Some(Answer::Restarted),
        Question::Apply(form) => form,
    };
    let mut outcome = match relay.received.enter(&visit.tenant.id, form.id) {
        Entry::Full => return Some(Answer::Busy),
        Entry::Known(outcome) => outcome,
        Entry::New(sender) => {
            let outcome = sender.subscribe();
            let visit = visit.clone();
            let keys = keys.clone();
            task::spawn_detached("relayed form", async move {
                sender.send_replace(Some(
                    Box::pin(apply(&visit, &keys, &form)).await.unwrap_or_else(Outcome::from),
                ));
                sleep(MEMORY).await;
                visit.server.relay.received.forget(&visit.tenant.id, form.id);
            });
            outcome
        }
    };
    match timeout(ANSWER_WAIT_MAX, outcome.wait_for(Option::is_some)).await {
        Ok(known) => Option::clone(&*known.ok()?).map(Answer::Done),
        Err(_) => Some(Answer::Pending),
    }
}

/// Checks the session and the form as if the browser had sent them here, and applies the form.
async fn apply(visit: &Visit, keys: &Keys, form: &Form) -> Result<Outcome, Failure> {
    let member = Member::of(visit, keys, &form.sealed_session).await?;
    let member =
        member.ok_or_else(|| Failure::new(403, "Your session has ended, so nothing was changed."))?;
    let route = Route::parse("POST", &form.path)?;
    member.authorize(&route)?;
    let Route::Change(action) = route else { return Err(Failure::not_found()) };
    let fields = member.read_form(form.body.as_bytes())?;
    let command =
        action.command(&fields, visit.now_s).map_err(|mistake| Failure::new(422, mistake.message))?;
    Ok(outcome::apply(&member, &action, &fields, command).await)
}

const NO_SIGNER: &str = "Nothing was changed, because no node that can sign changes is within reach. Try again later. If it \
    persists, tell the operator: a node in one of this portal's regions needs `admin.signing_key`, and the same file \
    `fleet/portal` as the others.";
const UNKNOWN_OUTCOME: &str = "The node that makes this change has stopped responding, and may have made it. Check that \
    before you send the form again.";
const BUSY: &str =
    "Nothing was changed, because too many other changes are being made. Try again in a minute.";

/// With the session, and sealed, it fits into a call.
const BODY_BYTES_MAX: usize = 16 << 10;
const SEARCH_TIME_MAX: Duration = Duration::from_secs(8);
/// With the search, shorter than the time for which a worker waits for the page.
const OUTCOME_TIME_MAX: Duration = Duration::from_secs(36);
const SILENCE_MAX: Duration = Duration::from_secs(8);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Shorter than the time for which a node waits for an answer.
const ANSWER_WAIT_MAX: Duration = Duration::from_millis(1_500);
/// How long an outcome is kept: until its question has expired, also if the clocks differ.
const MEMORY: Duration = Duration::from_secs(2 * Question::LIFETIME_S);
