//! Authorizes calls by the `owner` of a tenant, so that the tokens of one owner cannot act for the tenants of another.

use graticule_node_api::tenants::{FieldError, TenantRoute};
use graticule_node_consensus::history::{Catalogue, DocumentPath};
use graticule_node_control::history::HistoryHandle;
use graticule_node_control::problems::ProblemKind;
use graticule_node_editing::{OWNER, Object, from_toml};
use graticule_node_policy::policy::TenantId;
use serde_json::Value;

use crate::TenantApiState;
use crate::call::Call;
use crate::caller::Caller;
use crate::refusal::Refusal;
use crate::resources::Latest;
use crate::texts::kept_texts;

fn of(document: &Object) -> Option<&str> {
    document.get(OWNER)?.as_str()
}

/// Refuses a call about the tenant of another owner, except those by which its caller learns whose it is, and whether it
/// is the one that the caller wants.
pub(super) async fn authorize(state: &TenantApiState, call: &Call) -> Result<(), Refusal> {
    let (Some(history), Ok(tenant)) = (&state.history, call.tenant()) else { return Ok(()) };
    if matches!(call.route, TenantRoute::GetTenant | TenantRoute::PutTenant) {
        return Ok(());
    }
    let may_be_removed = call.route != TenantRoute::DeleteTenant;
    let Some(text) = last_text(&history.state().catalogue, tenant, may_be_removed) else { return Ok(()) };
    // Most tenants have no owner, and need not be parsed.
    let owner = if text.contains(OWNER) {
        let read = move || of(&from_toml(&text).ok()?).map(str::to_owned);
        state.background.run(read).await?
    } else {
        None
    };
    if call.caller.acts_for(owner.as_deref()) {
        return Ok(());
    }
    let kind =
        if call.route.method().is_safe() { ProblemKind::OtherOwnerRead } else { ProblemKind::OtherOwner };
    Err(refusal(kind, tenant, owner.as_deref()))
}

/// Refuses a call about the predecessors of a tenant if one of them had another owner.
pub(super) async fn authorize_for_predecessors(
    state: &TenantApiState,
    history: &HistoryHandle,
    call: &Call,
) -> Result<(), Refusal> {
    if call.caller.may_hand_over() {
        return Ok(());
    }
    let tenant = call.tenant()?;
    let known = history.confirmed_state().await?;
    let texts = kept_texts(history, &known, &DocumentPath::tenant(tenant)).await?;
    let caller = call.caller.clone();
    let owns_all = move || {
        texts
            .iter()
            .filter_map(|kept| kept.contents.as_ref())
            .all(|text| shows_text(&caller, &text.to_text()))
    };
    if state.background.run(owns_all).await? {
        return Ok(());
    }
    let detail = format!("`{tenant}` has had another owner; use an operator's token");
    Err(Refusal::new(ProblemKind::OtherOwner, detail))
}

/// Returns the text of a tenant. A removed one belongs to its last owner until its texts are erased.
fn last_text(catalogue: &Catalogue, tenant: &TenantId, may_be_removed: bool) -> Option<String> {
    let mut contents = Latest::of(catalogue, tenant).contents;
    if contents.is_none() && may_be_removed {
        contents = catalogue
            .texts(&DocumentPath::tenant(tenant))
            .iter()
            .rev()
            .find_map(|text| text.contents.clone());
    }
    contents.map(|contents| String::from_utf8_lossy(&contents).into_owned())
}

/// Checks that `caller` may turn `old` into `new`, and makes it the owner of a new tenant.
pub(super) fn check_change(
    caller: &Caller,
    tenant: &TenantId,
    old: Option<&Object>,
    new: &mut Option<Object>,
) -> Result<(), Refusal> {
    if let Some(old) = old.filter(|old| !caller.acts_for(of(old))) {
        let differs = |new: &Object| {
            old.keys().chain(new.keys()).any(|key| key != OWNER && old.get(key) != new.get(key))
        };
        if new.as_ref().is_none_or(differs) {
            return Err(refusal(ProblemKind::OtherOwner, tenant, of(old)));
        }
        *new = Some(old.clone());
        return Ok(());
    }
    let Some(new) = new else { return Ok(()) };
    if let Some(owner) = &caller.owner {
        new.entry(OWNER).or_insert_with(|| Value::from(owner.as_str()));
    }
    if caller.may_hand_over() || of(new) == old.map_or(caller.owner_name(), of) {
        return Ok(());
    }
    Err(Refusal::invalid(vec![FieldError {
        pointer: "/owner".to_owned(),
        detail: "only an operator can give a tenant to another owner".to_owned(),
        help: Some("leave it out; a tenant gets the owner of the token that creates it".to_owned()),
    }]))
}

/// Returns whether `caller` may see an earlier text of a tenant, which may have had another owner.
pub(super) fn shows_text(caller: &Caller, text: &str) -> bool {
    caller.may_hand_over() || shows(caller, &from_toml(text).unwrap_or_default())
}

/// Returns whether `caller` may see the document.
pub(super) fn shows(caller: &Caller, document: &Object) -> bool {
    caller.acts_for(of(document))
}

fn refusal(kind: ProblemKind, tenant: &TenantId, owner: Option<&str>) -> Refusal {
    let detail = match owner {
        Some(owner) => {
            format!("`{tenant}` belongs to the owner `{owner}`; use one of its tokens, or an operator's")
        }
        None => format!(
            "`{tenant}` has no owner, and this token has one; an operator can set `owner` of the tenant"
        ),
    };
    Refusal::new(kind, detail)
}
