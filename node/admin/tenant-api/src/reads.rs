//! Responds to the calls that only read, from this node's copy of the history.

use axum::Json;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use graticule_node_api::tenants::{
    ConsumerPage, ConsumerResource, KeyPage, KeyResource, ResolvedKey, ResolvedTenant, TenantPage,
};
use graticule_node_base::utc::rfc_3339;
use graticule_node_consensus::history::{Catalogue, DocumentKind, DocumentPath, DocumentVersions, KeptText};
use graticule_node_control::history::{HistoryHandle, HistoryState};
use graticule_node_editing::{self as editing, METADATA, Object, Target, entity_tag};
use graticule_node_policy::policy::{PlanName, TenantId};
use graticule_node_reader::source::Source;
use graticule_node_state::KeyHours;

use crate::call::{Call, Options};
use crate::draft::NOTE_PREFIX;
use crate::refusal::Refusal;
use crate::resources::{self, Latest, Shown};
use crate::texts::{document_texts, kept_texts};
use crate::{TenantApiState, owners, receipts};

pub(super) type Read = fn(&HistoryState, &Call) -> Result<Response, Refusal>;

/// Responds on the background thread, because documents can be large.
pub(super) async fn in_background(
    state: &TenantApiState,
    history: &HistoryHandle,
    call: Call,
    respond: impl FnOnce(&HistoryState, &Call) -> Result<Response, Refusal> + Send + 'static,
) -> Result<Response, Refusal> {
    let known = history.state();
    state.background.run(move || respond(&known, &call)).await?
}

/// Returns a tenant or a consumer.
pub(super) fn one(history: &HistoryState, call: &Call) -> Result<Response, Refusal> {
    let tenant = call.tenant()?;
    let latest = Latest::of(&history.catalogue, tenant);
    let found = find(history, &latest, call)?;
    let is_foreign = call.target == Target::Tenant && !owners::shows(&call.caller, &found);
    let shown = Shown { is_foreign, ..shown(history, tenant, latest) };
    Ok(shown.respond(&call.target, found, None))
}

/// Returns a page of tenants. It ends early once it has read too much.
pub(super) fn tenants(history: &HistoryState, call: &Call) -> Result<Response, Refusal> {
    let Options { after, limit, plan, owner, metadata, .. } = &call.options;
    let start = after.as_ref().map_or_else(|| "tenants".to_owned(), |after| format!("tenants/{after}.toml"));
    let start: DocumentPath = start.parse().map_err(|error| Refusal::parameter("after", error))?;
    let catalogue = &history.catalogue;
    if let Some(plan) = plan {
        let name: PlanName = plan.parse().map_err(|error| Refusal::parameter("plan", error))?;
        let versions = catalogue.versions_of(&DocumentPath::plan(&name));
        if versions.is_none_or(|versions| Latest::among(&versions).contents.is_none()) {
            return Err(Refusal::parameter("plan", format!("unknown plan `{plan}`")));
        }
    }
    let candidates: Box<dyn Iterator<Item = DocumentVersions<'_>>> =
        if let Some(listed) = &call.caller.tenants {
            let mut paths: Vec<_> =
                listed.iter().map(DocumentPath::tenant).filter(|path| *path > start).collect();
            paths.sort_unstable();
            paths.dedup();
            Box::new(paths.into_iter().filter_map(|path| catalogue.versions_of(&path)))
        } else {
            Box::new(catalogue.versions_after(&start))
        };
    let mut page = TenantPage { items: Vec::new(), next: None, shared_version: shared_version(catalogue) };
    let mut bytes = 0;
    let mut last = None;
    for versions in candidates {
        let DocumentKind::Tenant(tenant) = versions.path.kind() else { continue };
        let latest = Latest::among(&versions);
        let Some(contents) = &latest.contents else { continue };
        if page.items.len() >= limit.unwrap_or(LIMIT_DEFAULT) || bytes >= PAGE_BYTES_MAX {
            page.next = last.as_ref().map(TenantId::to_string);
            break;
        }
        // Comparing bytes is much cheaper than parsing. An escape can hide any text.
        let wanted =
            [owner.as_deref(), call.caller.owner_name(), metadata.as_ref().map(|(_, value)| &**value)];
        let text = String::from_utf8_lossy(contents);
        if !text.contains('\\') && wanted.into_iter().flatten().any(|wanted| !text.contains(wanted)) {
            bytes += contents.len().div_ceil(UNPARSED_DISCOUNT);
            last = Some(tenant);
            continue;
        }
        bytes += contents.len();
        // One unreadable document must not hide the others.
        let document = latest.document().ok().flatten().unwrap_or_default();
        let has =
            |(key, value): &(String, String)| document.get(METADATA).is_some_and(|all| all[key] == *value);
        let is_selected = owners::shows(&call.caller, &document) && metadata.as_ref().is_none_or(has);
        let item = shown(history, &tenant, latest).tenant(document);
        if is_selected && (plan.is_none() || item.plan == *plan) && (owner.is_none() || item.owner == *owner)
        {
            page.items.push(item);
        }
        last = Some(tenant);
    }
    Ok(Json(page).into_response())
}

/// Returns the sum of the versions of `fleet.toml` and the plans, both the signed ones and those in force.
fn shared_version(catalogue: &Catalogue) -> u64 {
    let fleet = DocumentPath::fleet();
    let before_tenants = catalogue
        .versions_after(&fleet)
        .take_while(|versions| !matches!(versions.path.kind(), DocumentKind::Tenant(_)));
    let shared = catalogue.versions_of(&fleet).into_iter().chain(before_tenants);
    shared
        .flat_map(|versions| [versions.latest, versions.active.map_or(0, |active| active.version)])
        .fold(0, u64::wrapping_add)
}

pub(super) fn consumers(history: &HistoryState, call: &Call) -> Result<Response, Refusal> {
    let document = find(history, &Latest::of(&history.catalogue, call.tenant()?), call)?;
    let all = editing::consumers(&document).map(|(name, document)| ConsumerResource {
        name: name.clone(),
        document: document.clone(),
        rollout: None,
    });
    let (items, next) = page(all.collect(), |consumer| &consumer.name, &call.options);
    Ok(Json(ConsumerPage { items, next }).into_response())
}

/// Returns a page of keys or one key, with their last `uses`.
pub(super) fn keys(history: &HistoryState, call: &Call, uses: &KeyHours) -> Result<Response, Refusal> {
    let latest = Latest::of(&history.catalogue, call.tenant()?);
    let found = find(history, &latest, call)?;
    let with_use = |key: Object| {
        let resource = resources::key(&key);
        let hour = editing::digest_of(&key.into()).and_then(|digest| uses.get(&digest.fingerprint()));
        KeyResource { last_used: hour.map(|hour| rfc_3339(hour.saturating_mul(3_600))), ..resource }
    };
    if matches!(call.target, Target::Key { .. }) {
        return Ok(([(header::ETAG, entity_tag(latest.version))], Json(with_use(found))).into_response());
    }
    let all = editing::keys(&found).map(with_use);
    let (items, next) = page(all.collect(), |key| &key.name, &call.options);
    Ok(Json(KeyPage { items, next }).into_response())
}

pub(super) fn resolved(history: &HistoryState, call: &Call) -> Result<Response, Refusal> {
    let tenant = call.tenant()?;
    let contents = Latest::of(&history.catalogue, tenant).contents;
    let contents = contents.ok_or_else(|| Refusal::not_found(tenant, &Target::Tenant))?;
    let source = Source::new(DocumentPath::tenant(tenant).as_str(), contents.to_vec());
    let keys = history.catalogue.plans().resolved(&source).map_err(|found| Refusal::unreadable(&found))?;
    let keys = keys.into_iter().map(|key| ResolvedKey {
        key: key.key,
        value: key.value,
        file: key.file,
        line: key.line,
    });
    Ok(Json(ResolvedTenant { keys: keys.collect() }).into_response())
}

pub(super) async fn texts(
    state: &TenantApiState,
    history: &HistoryHandle,
    call: Call,
) -> Result<Response, Refusal> {
    let texts = kept_texts(history, &history.state(), &DocumentPath::tenant(call.tenant()?)).await?;
    in_background(state, history, call, move |known, call| shown_texts(known, call, texts)).await
}

fn shown_texts(history: &HistoryState, call: &Call, texts: Vec<KeptText>) -> Result<Response, Refusal> {
    let tenant = call.tenant()?;
    let mut texts = document_texts(history, &DocumentPath::tenant(tenant), texts);
    texts.texts.retain(|old| old.text.as_ref().is_none_or(|text| owners::shows_text(&call.caller, text)));
    if texts.texts.is_empty() {
        return Err(Refusal::not_found(tenant, &Target::Tenant));
    }
    if call.caller.tenants.is_some() {
        // An operator's note is about a whole change, and can name its other tenants.
        for text in texts.texts.iter_mut().filter(|text| !text.note.starts_with(NOTE_PREFIX)) {
            text.note.clear();
        }
    }
    Ok(Json(texts).into_response())
}

fn find(history: &HistoryState, latest: &Latest, call: &Call) -> Result<Object, Refusal> {
    let tenant = call.tenant()?;
    let document = receipts::document_with(&history.catalogue, tenant, latest, &call.target)?;
    let document = document.ok_or_else(|| Refusal::not_found(tenant, &Target::Tenant))?;
    call.target.find(&document).ok_or_else(|| Refusal::not_found(tenant, &call.target))
}

fn shown(history: &HistoryState, tenant: &TenantId, latest: Latest) -> Shown {
    Shown {
        tenant: tenant.clone(),
        life: latest.life().unwrap_or_default(),
        version: latest.version,
        is_managed: latest.is_managed(),
        is_foreign: false,
        rollout: latest.rollout,
        failed_change: resources::failed_change(&history.catalogue, tenant),
    }
}

/// Returns the items after the cursor in the order of their names, and the cursor of the next page.
fn page<T>(mut items: Vec<T>, name: fn(&T) -> &String, options: &Options) -> (Vec<T>, Option<String>) {
    items.retain(|item| Some(name(item)) > options.after.as_ref());
    items.sort_by(|one, other| name(one).cmp(name(other)));
    let limit = options.limit.unwrap_or(LIMIT_DEFAULT);
    let has_more = items.len() > limit;
    items.truncate(limit);
    let next = items.last().filter(|_| has_more).map(|last| name(last).clone());
    (items, next)
}

const LIMIT_DEFAULT: usize = 100;

/// The size of the documents after which a page ends, including those of other plans.
const PAGE_BYTES_MAX: usize = 1 << 20;

/// So many bytes of a document that is not parsed count as one.
const UNPARSED_DISCOUNT: usize = 64;
