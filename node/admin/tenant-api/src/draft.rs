//! Turns a call into the next signed version of a tenant's document, or finds out why there is none.

use graticule_gossip_core::MeshName;
use graticule_node_api::tenants::{FieldError, TenantRoute};
use graticule_node_base::signer_key::SignerKey;
use graticule_node_consensus::history::{
    CallRecord, Catalogue, Change, ChangeRefusal, ClaimIndex, Contents, DocumentPath, KeptText, Revision,
    RootSigners, SignedDocument, check_change_with, check_tenant_document_with, check_tenant_fields,
};
use graticule_node_control::history::HistoryState;
use graticule_node_control::history::signing_key::SigningKey;
use graticule_node_control::problems::ProblemKind;
use graticule_node_editing::{Action, Edit, EditError, Object, Target, is_managed, pointer_of, to_toml};
use graticule_node_policy::document::{Documents, with_life, with_version};
use graticule_node_policy::policy::{Life, Policy, TenantId};
use graticule_node_reader::diagnostics::Diagnostic;
use parking_lot::Mutex;

use crate::amendment::Amendment;
use crate::call::Call;
use crate::destination::Relocation;
use crate::new_hosts::NewHosts;
use crate::refusal::{Refusal, field_error};
use crate::repetitions::Identity;
use crate::resources::Latest;
use crate::{owners, receipts, revocations, values};

mod immediate;
mod predecessors;
mod repeated;
mod side_effects;
mod uploads;

/// Signs on behalf of callers.
pub(super) struct Signer {
    key: SigningKey,
    /// The keys of the root signers.
    root: Vec<SignerKey>,
    /// For the checks that the leader would make. Only the background thread locks it.
    claims: Mutex<ClaimIndex>,
}

/// The input from which a `Draft` is made: a call, its edit, and the history and policy that it applies to.
pub(super) struct Proposal<'p> {
    pub(super) signer: &'p Signer,
    pub(super) history: &'p HistoryState,
    pub(super) policy: &'p Policy,
    pub(super) call: &'p Call,
    pub(super) edit: &'p Edit,
    pub(super) identity: Option<&'p Identity>,
    /// The text that an earlier call with the same `identity` has left, if it is still kept.
    pub(super) first_text: Option<KeptText>,
    /// The seconds since 1970.
    pub(super) wall_s: u64,
    /// Whether a live node runs an earlier release.
    pub(super) has_earlier_release: bool,
}

/// What replaces the latest document of a tenant.
pub(super) struct NextVersion<'n> {
    pub(super) tenant: &'n TenantId,
    /// `None` removes the tenant.
    pub(super) document: Option<&'n Object>,
    pub(super) life: Option<&'n Life>,
    /// See [`Call::nonce`].
    pub(super) nonce: Option<u64>,
}

/// The result of a call, if the leader accepts it.
#[derive(Debug)]
pub(super) struct Draft {
    /// The document before the call.
    pub(super) latest: Latest,
    /// The life that the document names after the call.
    pub(super) life: Option<Life>,
    /// Whether the target existed before the call.
    pub(super) existed: bool,
    /// The target after the call; `None` if it is removed.
    pub(super) result: Option<Object>,
    /// The change; `None` if the document is as the call wants it. Only an amendment can be published while `latest` is
    /// being rolled out.
    pub(super) change: Option<Change>,
    pub(super) warnings: Vec<FieldError>,
    pub(super) relocation: Option<Box<Relocation>>,
    pub(super) kind: DraftKind,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum DraftKind {
    /// The change, if there is one, is all that the call asks for.
    Whole,
    /// The change has only the revocations and the suspension of a call that has to wait or needs stages.
    Restrictions,
    /// Each version in force is as the call wants it, beginning with this active one.
    InForce(u64),
    /// The call has been made before. `latest` and `result` are as it has left them.
    Repeated(CallRecord),
}

impl Signer {
    pub(super) fn new(key: SigningKey, root: Vec<SignerKey>) -> Self {
        Self { key, root, claims: Mutex::default() }
    }

    /// Signs the next version of a document, and its fallback: a still later version with the text that is active now,
    /// to which a failed rollout returns.
    pub(super) fn revise(
        &self,
        catalogue: &Catalogue,
        mesh: &MeshName,
        next: &NextVersion<'_>,
    ) -> Result<Revision, Refusal> {
        let path = DocumentPath::tenant(next.tenant);
        let version = catalogue.latest_version(&path).saturating_add(1);
        self.revise_as(version, catalogue.active(&path), mesh, next)
    }

    /// Signs `next` as this version, and the one after it with the text of `active`.
    fn revise_as(
        &self,
        version: u64,
        active: Option<&SignedDocument>,
        mesh: &MeshName,
        next: &NextVersion<'_>,
    ) -> Result<Revision, Refusal> {
        let path = DocumentPath::tenant(next.tenant);
        let old = active.and_then(SignedDocument::source);
        let old = old.and_then(|old| with_version(&old, version.saturating_add(1)).ok());
        let sign = |version, text: Option<String>| {
            let contents = text.map(|text| Contents(text.into()));
            let signed = self.key.sign(mesh, path.clone(), version, contents);
            signed.map_err(|error| Refusal::new(ProblemKind::CannotSign, error))
        };
        let mut text = next.document.map(|new| to_toml(next.tenant.as_str(), version, new));
        if let Some((text, life)) = text.as_mut().zip(next.life) {
            *text = with_life(text, life);
        }
        // The leader takes an identical document for a repetition, but only one of two calls meets a precondition.
        let text = text.map(|text| match next.nonce {
            Some(nonce) => text.replacen('\n', &format!(" Call {nonce:016x}.\n"), 1),
            None => text,
        });
        Ok(Revision { document: sign(version, text)?, fallback: sign(version.saturating_add(1), old)? })
    }

    /// Checks a change as the leader will. If an immediate change is invalid, it becomes a staged rollout and is checked again.
    pub(super) fn examine(
        &self,
        catalogue: &Catalogue,
        mesh: &MeshName,
        change: &mut Change,
    ) -> Result<(), ChangeRefusal> {
        let root = RootSigners { mesh, keys: &self.root };
        let mut claims = self.claims.lock();
        let checked = check_change_with(&mut claims, catalogue, root, change);
        if matches!(checked, Err(ChangeRefusal::Invalid(_))) && change.immediate {
            change.immediate = false;
            return check_change_with(&mut claims, catalogue, root, change);
        }
        checked
    }
}

impl std::fmt::Debug for Signer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Signer").field(&self.key.public()).finish()
    }
}

impl Proposal<'_> {
    /// Drafts the change. If `is_thorough`, or if it needs stages, it is also compared with all other tenants. That
    /// is otherwise left to the leader, so that the time for a sign-up does not depend on their number.
    pub(super) fn draft(&self, is_thorough: bool) -> Result<Draft, Refusal> {
        let tenant = self.call.tenant()?;
        let catalogue = &*self.history.catalogue;
        let latest = Latest::of(catalogue, tenant);
        if let Some(first) =
            self.identity.map_or(Ok(None), |identity| identity.earlier(catalogue, self.wall_s))?
        {
            return self.repeated(latest, first);
        }
        if self.call.route == TenantRoute::ErasePredecessors {
            return self.erase_predecessors(tenant, latest);
        }
        let old = receipts::document_with(catalogue, tenant, &latest, &self.edit.target)?;
        let mut existed = old.as_ref().is_some_and(|old| self.edit.target.find(old).is_some());
        self.check_access(tenant, &latest, if self.is_posted() { old.is_some() } else { existed })?;
        let (mut new, warnings) = self.edited(tenant, &latest, old.as_ref(), existed)?;
        let folded = self.fold(tenant, &latest, existed, new.as_mut());
        let result = new.as_ref().and_then(|new| self.edit.target.find(new));
        let uploaded = self.uploaded_file(tenant, old.as_ref(), new.as_ref())?;
        let is_same = new == old && uploaded.is_none();
        let is_erasure =
            self.call.route == TenantRoute::EraseTexts && self.has_erasable_texts(tenant, &latest)?;
        existed |= is_erasure;
        let life = self.life(tenant, &latest);
        let is_adoption = old.is_some() && !latest.is_managed();
        let caller = &self.call.caller;
        let both = old.as_ref().zip(new.as_ref());
        let is_closing = self.closes_routes(both);
        let amendment =
            Amendment::of(catalogue, tenant, self.edit, caller, old.as_ref(), new.as_ref(), is_closing);
        let kind = DraftKind::Whole;
        let mut draft =
            Draft { latest, life, existed, result, change: None, warnings, relocation: None, kind };
        // Another owner only learns that the document is the same, also if a halt has left other versions in force.
        if old.as_ref().is_some_and(|old| !owners::shows(caller, old)) {
            return Ok(draft);
        }
        if is_same && !is_erasure && !is_adoption {
            match &amendment {
                Some(amendment) if amendment.is_empty() => {
                    return Ok(Draft {
                        kind: DraftKind::InForce(amendment.versions[0].signed.version),
                        ..draft
                    });
                }
                // The call repeats a halted change, or is about another version than the latest.
                Some(amendment) if amendment.changes_only_access() => {
                    draft.existed |= self.edit.action == Action::Delete;
                }
                _ if draft.latest.is_mixed || is_closing && amendment.is_some() => {}
                _ => return Ok(draft),
            }
        }
        self.check_room(old.is_none() && new.is_some())?;
        let nonce = self.call.nonce;
        let next = NextVersion { tenant, document: new.as_ref(), life: draft.life.as_ref(), nonce };
        let revision = self.signer.revise(catalogue, self.mesh(), &next)?;
        let file = uploaded.as_ref().map(|uploaded| &uploaded.document);
        let validated = new
            .as_ref()
            .map_or(Ok(Vec::new()), |new| self.validate(&revision.document, file, old.as_ref(), new));
        draft.warnings.extend(validated.map_err(|invalid| self.taken_match(&revision).unwrap_or(invalid))?);
        draft.warnings.extend(self.check_upload(old.as_ref(), draft.result.as_ref())?);
        self.check_signer(&revision)?;
        // Such a tenant has a warning, so other sign-ups are not loaded again.
        if let Some(new) = new.as_ref().filter(|_| old.is_none() && !draft.warnings.is_empty()) {
            self.check_first_primary(&revision.document, new)?;
        }
        let is_domain = matches!(self.edit.target, Target::Domain { .. });
        let is_access = is_domain || both.is_none_or(|(old, new)| Edit::changes_only_access(old, new));
        let is_routine =
            uploaded.is_none() && (is_access || is_closing || self.is_routine(&draft.latest, &revision));
        if let Some((_, new)) = both.filter(|_| !is_routine) {
            self.add_side_effects(&mut draft, &revision.document, new);
        }
        let mut amended = None;
        if is_routine
            && !is_domain
            && let Some(amendment) =
                amendment.filter(|found| new != old || is_closing || found.changes_only_access())
        {
            amended = self.amend(tenant, &amendment, Some(draft.existed))?;
        }
        if amended.is_some() || is_same && !is_closing && draft.latest.rollout.is_some() {
            return Ok(Draft { change: amended, ..draft });
        }
        let revoked = both.map_or_default(|(old, new)| revocations::revoked(self.edit, caller, old, new));
        let mut change = self.change(vec![revision], &revoked, &folded, Some(draft.existed), is_erasure);
        self.add_files(&mut change, uploaded, new.as_ref())?;
        change.immediate = is_routine || self.call.options.now;
        if draft.latest.rollout.is_none() && (is_thorough || !change.immediate) {
            self.examine(&mut change)?;
        }
        self.check_now(&change)?;
        if self.is_delayed(&draft.latest, &change)
            && !is_adoption
            && let Some((old, new)) = both
            && let Some(first) = self.restrictions(tenant, &draft, old, new)?
        {
            return Ok(Draft { change: Some(first), kind: DraftKind::Restrictions, ..draft });
        }
        Ok(Draft { change: Some(change), ..draft })
    }

    /// Returns the document after the call, with what the node adds: the owner, dates, proofs and earlier revocations.
    /// Also returns warnings about its top-ups.
    fn edited(
        &self,
        tenant: &TenantId,
        latest: &Latest,
        old: Option<&Object>,
        existed: bool,
    ) -> Result<(Option<Object>, Vec<FieldError>), Refusal> {
        let catalogue = &*self.history.catalogue;
        if let (Target::TopUp(id), Action::Create(_)) = (&self.edit.target, &self.edit.action)
            && !existed
        {
            receipts::check_new(catalogue, tenant, latest, id, self.call.now_s)?;
        }
        let new = self.edit.apply(tenant.as_str(), old);
        let mut new = new.map_err(|error| self.edit_refusal(tenant, error, old.is_some()))?;
        owners::check_change(&self.call.caller, tenant, old, &mut new)?;
        let mut warnings = Vec::new();
        if let Some((old, new)) = old.zip(new.as_mut()) {
            values::date(catalogue, tenant, old, new, self.call.now_s);
            warnings = values::bind(catalogue, tenant, old, new);
        }
        if let Some(new) = &mut new {
            let zone = self.policy.fleet.dns.as_ref();
            let key = self.signer.key.public();
            let signer = self.policy.fleet.signers.iter().find(|signer| signer.key == key);
            let hosts = NewHosts { catalogue, zone, signer, tenant, latest };
            hosts.check_target(&self.edit.target, !existed && self.call.route == TenantRoute::PutDomain)?;
            hosts.require_proofs(old, new, &self.call.seed);
            let path = DocumentPath::tenant(tenant);
            let revoked = catalogue.revoked_keys(&path);
            revocations::settle(self.edit, old, new, revoked, catalogue.latest_version(&path), self.wall_s)?;
        }
        Ok((new, warnings))
    }

    /// Returns the life that the next text names. That of the first tenant with an id names none, so that nodes of
    /// earlier releases count for it under the same names. A history that may lack tenants cannot know who is first.
    fn life(&self, tenant: &TenantId, latest: &Latest) -> Option<Life> {
        if latest.contents.is_some() {
            latest.continued_life(tenant, self.policy)
        } else if latest.version > 0 {
            Some(Life::from_number(self.call.life_number))
        } else {
            self.history.catalogue.may_lack_tenants().then(|| Life::presumed_first(self.call.life_number))
        }
    }

    /// Returns whether `If-Match` is about the list of keys that a `POST` is sent to, which exists with the tenant.
    fn is_posted(&self) -> bool {
        matches!(self.edit.action, Action::Create(_)) && self.call.precondition.if_match.is_some()
    }

    fn check_access(&self, tenant: &TenantId, latest: &Latest, exists: bool) -> Result<(), Refusal> {
        if !self.call.precondition.holds(exists.then_some(latest.version)) {
            let state =
                if exists { format!("has version {}", latest.version) } else { "does not exist".to_owned() };
            let only_creates =
                self.call.precondition.if_none_match.as_deref().is_some_and(|tags| tags.trim() == "*");
            let detail = match &self.edit.target {
                _ if !exists || !only_creates => {
                    format!("the resource {state}; get it again, and repeat the call if it still applies")
                }
                Target::Tenant => format!("the tenant `{tenant}` exists already"),
                Target::Domain { host, .. } => format!("the domain `{host}` exists already"),
                Target::TopUp(id) => format!("the top-up `{id}` exists already"),
                Target::Api(name) => format!("the API `{name}` exists already"),
                Target::Consumer(name) => format!("the consumer `{name}` exists already"),
                Target::Key { name, .. } => format!("the key `{name}` exists already"),
            };
            return Err(Refusal::new(ProblemKind::PreconditionFailed, detail));
        }
        self.check_managed(tenant, latest.contents.as_ref())
    }

    fn check_managed(&self, tenant: &TenantId, text: Option<&Contents>) -> Result<(), Refusal> {
        if self.call.options.adopt || text.is_none_or(|text| is_managed(text)) {
            return Ok(());
        }
        let detail = format!(
            "`{tenant}` was published with `graticule apply`; change its file, or let an operator add `?adopt` (`--adopt`)"
        );
        Err(Refusal::new(ProblemKind::NotManaged, detail))
    }

    fn has_erasable_texts(&self, tenant: &TenantId, latest: &Latest) -> Result<bool, Refusal> {
        if latest.contents.is_some() || latest.rollout.is_some() || latest.is_mixed {
            let detail = format!(
                "`{tenant}` is in force; remove it before you erase its texts, or erase only earlier tenants with \
                 `DELETE /v1/tenants/{tenant}/predecessors`"
            );
            return Err(Refusal::new(ProblemKind::NotRemoved, detail));
        }
        let texts = self.history.catalogue.texts(&DocumentPath::tenant(tenant));
        self.check_managed(tenant, texts.iter().rev().find_map(|text| text.contents.as_ref()))?;
        Ok(self.history.catalogue.has_erasable_data(&DocumentPath::tenant(tenant)))
    }

    /// Checks that the fleet can take another tenant.
    fn check_room(&self, is_new: bool) -> Result<(), Refusal> {
        if is_new && self.policy.tenants.len() >= Documents::TENANTS_MAX {
            let detail = format!("a fleet has at most {} tenants; remove one first", Documents::TENANTS_MAX);
            return Err(Refusal::new(ProblemKind::TooManyTenants, detail));
        }
        Ok(())
    }

    fn edit_refusal(&self, tenant: &TenantId, error: EditError, has_tenant: bool) -> Refusal {
        match error {
            EditError::NotFound if has_tenant => Refusal::not_found(tenant, &self.edit.target),
            EditError::NotFound => Refusal::not_found(tenant, &Target::Tenant),
            EditError::Invalid(error) => Refusal::invalid(vec![field_error(error)]),
            EditError::Exists if matches!(self.edit.target, Target::TopUp(_)) => values::other_top_up(
                "the tenant has a top-up with this id, and another budget, amount or consumer",
            ),
            EditError::Exists if matches!(self.edit.target, Target::Api(_)) => {
                let detail = "another API of the tenant has this prefix; choose another `prefix`, or remove that API first";
                Refusal::new(ProblemKind::PrefixTaken, detail)
            }
            EditError::Exists => Refusal::new(ProblemKind::KeyExists, "").with_errors(vec![FieldError {
                pointer: "/name".to_owned(),
                detail: "the consumer has a key with this name, which cannot be shown again".to_owned(),
                help: Some("choose another name, or revoke that key first".to_owned()),
            }]),
        }
    }

    /// Checks `signed`, the text of `document`, as `graticule check` does and against the limits of the signer.
    /// `file` is published with it, and it replaces `old`. Returns its warnings.
    fn validate(
        &self,
        signed: &SignedDocument,
        file: Option<&SignedDocument>,
        old: Option<&Object>,
        document: &Object,
    ) -> Result<Vec<FieldError>, Refusal> {
        let Some(rights) = &self.history.rights else { return Ok(Vec::new()) };
        let path = &signed.path;
        let text = signed.contents.as_deref().unwrap_or_default();
        let has_tenant_token = self.call.caller.has_tenant_token();
        let mut found =
            check_tenant_document_with(&self.history.catalogue, rights, signed, file, has_tenant_token);
        // Sign-ups and new keys do not wait for descriptions to be parsed. A plan is checked when it is published.
        let is_changed = |key: &str| old.and_then(|old| old.get(key)) != document.get(key);
        let concerns_fields = (document.contains_key("route") || document.contains_key("fields"))
            && (file.is_some() || ["route", "fields", "plan"].into_iter().any(is_changed));
        if concerns_fields && !found.iter().any(Diagnostic::is_error) {
            found.extend(check_tenant_fields(&self.history.catalogue, signed, file));
        }
        if found.is_empty() {
            return Ok(Vec::new());
        }
        let pointer_of = pointer_of(&String::from_utf8_lossy(text));
        let field = |diagnostic: &Diagnostic| {
            let is_own = diagnostic.file == path.as_str();
            let pointer = if is_own { pointer_of(diagnostic) } else { "/plan".to_owned() };
            let relative = self.edit.target.relative(document, &pointer);
            let place = match relative {
                _ if !is_own => format!("{}:{}: ", diagnostic.file, diagnostic.line),
                None if !pointer.is_empty() => format!("at {pointer} of the tenant: "),
                _ => String::new(),
            };
            FieldError {
                pointer: relative.unwrap_or_default().to_owned(),
                detail: place + &diagnostic.message,
                help: diagnostic.help.clone(),
            }
        };
        let mut errors: Vec<_> =
            found.iter().filter(|found| found.is_error()).take(FINDINGS_MAX).map(field).collect();
        if errors.is_empty() {
            return Ok(found.iter().take(FINDINGS_MAX).map(field).collect());
        }
        // Errors that name a value of the body come first.
        errors.sort_by_key(|error| error.pointer.is_empty());
        Err(Refusal::invalid(errors))
    }

    /// Returns the refusal of a match that another tenant has. It goes before the signer's limits for claims, because no
    /// grant would help.
    fn taken_match(&self, revision: &Revision) -> Option<Refusal> {
        let change = Change { immediate: false, ..immediate_change(String::new(), vec![revision.clone()]) };
        let root = RootSigners { mesh: self.mesh(), keys: &self.signer.root };
        let mut claims = self.signer.claims.lock();
        match check_change_with(&mut claims, &self.history.catalogue, root, &change) {
            Err(ChangeRefusal::Conflict(problem)) => Some(conflict(self.call, &problem.to_string())),
            _ => None,
        }
    }

    fn check_signer(&self, revision: &Revision) -> Result<(), Refusal> {
        let Some(rights) = &self.history.rights else { return Ok(()) };
        let checked =
            rights.check_new(&revision.document).and_then(|()| rights.check_new(&revision.fallback));
        checked.map_err(|problem| signer_refusal(&problem.to_string()))
    }

    fn examine(&self, change: &mut Change) -> Result<(), Refusal> {
        let checked = self.signer.examine(&self.history.catalogue, self.mesh(), change);
        checked.map_err(|refusal| match refusal {
            ChangeRefusal::Signature(problem) => signer_refusal(&problem.to_string()),
            ChangeRefusal::Conflict(problem) => conflict(self.call, &problem.to_string()),
            ChangeRefusal::Invalid(detail) => Refusal::at(ProblemKind::InvalidDocument, "", detail),
        })
    }

    fn note(&self, is_erasure: bool) -> String {
        // The history reaches every region, so it does not name the user of a portal.
        let author =
            if self.call.is_of_portal { "portal".to_owned() } else { self.call.caller.token_shown() };
        let caller = format!("{NOTE_PREFIX}{author}");
        match self.call.route {
            _ if !is_erasure => caller,
            TenantRoute::ErasePredecessors => format!("{}: {caller}", Catalogue::PREDECESSORS_NOTE),
            _ => format!("{}: {caller}", Catalogue::ERASURE_NOTE),
        }
    }

    fn mesh(&self) -> &MeshName {
        &self.policy.fleet.mesh
    }
}

/// Returns a change that applies at once, before the leader has added to it.
pub(super) fn immediate_change(note: String, revisions: Vec<Revision>) -> Change {
    Change { accepted_ms: 0, note, revisions, immediate: true, summary: None, memos: None, forced: None }
}

/// Refuses a claim of another tenant's requests. A token for certain tenants does not learn whose they are.
pub(super) fn conflict(call: &Call, problem: &str) -> Refusal {
    let anonymous = "the tenant would take requests or hosts from another one";
    Refusal::new(ProblemKind::MatchTaken, "").with_errors(vec![FieldError {
        pointer: if call.target == Target::Tenant { "/match" } else { "" }.to_owned(),
        detail: if call.caller.tenants.is_some() { anonymous } else { problem }.to_owned(),
        help: Some("choose a host, path, header value or key that no other tenant has; tenants on one host must permit the same regions".to_owned()),
    }])
}

fn signer_refusal(problem: &str) -> Refusal {
    let detail = format!("`admin.signing_key` of this node may not publish this: {problem}");
    Refusal::new(ProblemKind::SignerNotPermitted, detail)
}

/// The beginning of the notes of changes, which the name of the token follows.
pub(super) const NOTE_PREFIX: &str = "tenant API, ";

/// The maximum number of errors or warnings in a response.
const FINDINGS_MAX: usize = 20;
