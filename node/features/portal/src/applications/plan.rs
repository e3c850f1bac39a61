//! Checks a command against the role of its actor, and divides it into an edit of the document and records of names.

use std::collections::BTreeSet;

use graticule_node_base::text::Hex;
use graticule_node_base::utc;
use graticule_node_control::tokens::api_key_of;
use graticule_node_editing::{ApplicationEdit, Operation, key_id, vacant_lineage};
use graticule_node_policy::policy::{ApiKeyDigest, ConsumerName, OpenApi, Tenant};
use graticule_node_portal_core::applications::{
    APPLICATIONS_PER_TEAM_MAX, Act, Command, Field, KEYS_PER_APPLICATION_MAX, NAME_CHARS_MAX,
};
use graticule_node_portal_core::form::Submission;
use graticule_node_portal_core::names::{Decision, Names, Record, Topic, team_hash};
use graticule_node_portal_core::session::personal_team;

use super::overview::Overview;
use super::{Error, IssuedKey};

/// What a command does. Whether the application is the actor's is checked with the edit, in the latest document.
pub(super) struct Plan {
    pub(super) edit: ApplicationEdit,
    /// The records to save before the edit.
    pub(super) names: Option<Names>,
    /// The records to save after it.
    pub(super) decisions: Option<Names>,
    pub(super) key: Option<IssuedKey>,
    pub(super) is_granted: bool,
}

/// The lineage that the latest document demands for a new application, if any. It overrules this node's copy.
pub(super) struct Correction(pub(super) Option<String>);

/// Collects the parts of a plan.
struct Planner<'p> {
    overview: &'p Overview,
    /// The id. That of a new application begins a lineage, until `create` finds one to continue.
    application: String,
    submission: Submission,
    correction: Option<Correction>,
    names: Vec<(Topic, Record)>,
    decisions: Vec<(Topic, Record)>,
    key: Option<IssuedKey>,
}

impl Plan {
    pub(super) fn of(
        overview: &Overview,
        command: Command,
        submission: Submission,
        correction: Option<Correction>,
    ) -> Result<Self, Error> {
        if matches!(command, Command::Approve { .. } | Command::Reject { .. }) && !overview.actor.is_admin {
            return Err(Error::AdminOnly);
        }
        let application = command.application().map_or_else(|| new_id(submission), str::to_owned);
        let mut planner = Planner {
            overview,
            application,
            submission,
            correction,
            names: Vec::new(),
            decisions: Vec::new(),
            key: None,
        };
        let operation = planner.operation(command)?;
        let Planner { application, names, decisions, key, .. } = planner;
        if !names.is_empty() && overview.names.encode().len() > Names::FULL_BYTES {
            return Err(Error::full());
        }
        let is_granted = match &operation {
            Operation::Request { open, .. } => open.is_empty(),
            other => matches!(other, Operation::Approve(_)),
        };
        let [names, decisions] = [names, decisions]
            .map(|records| (!records.is_empty()).then(|| overview.names.update(records, overview.now_ms)));
        let edit = ApplicationEdit { teams: overview.teams_for(&application), application, operation };
        Ok(Self { edit, names, decisions, key, is_granted })
    }
}

impl Planner<'_> {
    fn operation(&mut self, command: Command) -> Result<Operation, Error> {
        Ok(match command {
            Command::Create { team, name, description } => {
                let operation = self.create(&team)?;
                self.name(name, description);
                operation
            }
            Command::Rename { name, description, .. } => {
                self.name(name, description);
                Operation::Check
            }
            Command::Delete { .. } => self.delete(),
            Command::Request { scopes, reason, .. } => self.request(scopes, &reason)?,
            Command::Cancel { scope, .. } => {
                self.decide(&scope, Decision::Cancelled, self.signed(String::new()));
                Operation::Dismiss(scope)
            }
            Command::Approve { scope, reason, .. } => {
                if !self.overview.offered_scopes().iter().any(|offered| offered.scope == scope) {
                    return Err(Error::Conflict(
                        "No API has this scope any more. Reject the request.".to_owned(),
                    ));
                }
                self.decide(&scope, Decision::Granted, self.signed(reason));
                Operation::Approve(scope)
            }
            Command::Reject { scope, reason, .. } => {
                self.decide(&scope, Decision::Rejected, self.signed(reason));
                Operation::Dismiss(scope)
            }
            Command::Withdraw { scope, reason, .. } => {
                self.decide(&scope, Decision::Withdrawn, self.signed(reason));
                Operation::Withdraw(scope)
            }
            Command::IssueKey { label, expires_s, .. } => self.issue_key(label, expires_s)?,
            Command::ExpireKey { key, expires_s, .. } => {
                Operation::ExpireKey { id: key, expires: written_time(expires_s)? }
            }
            Command::RevokeKey { key, .. } => self.revoke_key(key),
        })
    }

    fn name(&mut self, name: String, description: String) {
        self.names.push((
            Topic::Application(self.application.clone()),
            Record { name, description, ..Record::default() },
        ));
    }

    fn create(&mut self, team: &str) -> Result<Operation, Error> {
        let Overview { actor, names, .. } = self.overview;
        let personal = personal_team(&actor.subject);
        let team = if team.trim().is_empty() {
            personal.as_str()
        } else if actor.teams.iter().any(|own| own == team) {
            team
        } else if !actor.is_admin {
            return Err(Error::invalid(Field::Team, "Select one of your teams, or none."));
        } else if (1..=NAME_CHARS_MAX).contains(&team.trim().chars().count())
            && !team.contains(char::is_control)
        {
            team.trim()
        } else {
            return Err(Error::invalid(
                Field::Team,
                format!("Name the team with 1 to {NAME_CHARS_MAX} characters."),
            ));
        };
        let hash = team_hash(&actor.team_key, team);
        let earlier_hashes: BTreeSet<_> = names.hashes_of(team).map(str::to_owned).collect();
        let lineages = names.lineages(Some(&earlier_hashes.iter().chain([&hash]).cloned().collect()));
        self.continue_lineage(&lineages);
        self.note_owner(&hash);
        self.names.push((Topic::Team(hash.clone()), Record { name: team.to_owned(), ..Record::default() }));
        self.names.push((Topic::Creation(self.application.clone()), self.signed(String::new())));
        Ok(Operation::Create {
            team: hash,
            earlier_hashes,
            applications_max: APPLICATIONS_PER_TEAM_MAX,
            lineages,
        })
    }

    /// Makes the new application the successor of the last deleted one that has none, whose counts it then continues.
    fn continue_lineage(&mut self, lineages: &[String]) {
        let consumers = self.overview.tenant.gate.iter().flat_map(|gate| gate.consumers.all());
        let vacant = match self.correction.take() {
            Some(Correction(lineage)) => lineage,
            None => vacant_lineage(lineages, consumers.map(|consumer| consumer.name.as_str())).cloned(),
        };
        if let Some(lineage) = vacant {
            self.application = successor_id(&lineage, self.submission);
        }
    }

    fn delete(&mut self) -> Operation {
        let overview = self.overview;
        let consumer = overview.tenant.gate.as_ref().and_then(|gate| gate.consumers.named(&self.application));
        if let Some(application) = consumer.and_then(|consumer| consumer.application.as_ref()) {
            self.note_owner(&application.team);
        }
        Operation::Delete
    }

    /// Records whose the application's lineage is. A name that an operator has chosen can have no successor.
    fn note_owner(&mut self, team_hash: &str) {
        let lineage = ConsumerName::lineage_of(&self.application);
        if ConsumerName::lineage_of(&successor_id(lineage, self.submission)) == lineage {
            self.decisions
                .push((Topic::lineage(lineage), Record { name: team_hash.to_owned(), ..Record::default() }));
        }
    }

    fn request(&mut self, scopes: Vec<String>, reason: &str) -> Result<Operation, Error> {
        let offered = self.overview.offered_scopes();
        if scopes.is_empty()
            || !scopes.iter().all(|scope| offered.iter().any(|offered| offered.scope == *scope))
        {
            return Err(Error::invalid(Field::Scopes, "Select one or more of the scopes that are offered."));
        }
        for scope in &scopes {
            let topic = Topic::Request { application: self.application.clone(), scope: scope.clone() };
            self.names.push((topic, self.signed(reason.to_owned())));
        }
        // Drafts would not be private if everyone could grant themselves their scope.
        let (granted, open): (Vec<_>, Vec<_>) = scopes
            .into_iter()
            .partition(|scope| self.overview.is_automatic() && scope != OpenApi::PREVIEW_SCOPE);
        for scope in &granted {
            let act = Act { at_s: self.now_s(), ..Act::default() };
            self.decide(scope, Decision::Granted, Record { act: Some(act), ..Record::default() });
        }
        Ok(Operation::Request { open, granted })
    }

    fn decide(&mut self, scope: &str, decision: Decision, record: Record) {
        let topic = Topic::Decision { application: self.application.clone(), scope: scope.to_owned() };
        self.decisions.push((topic, Record { decision: Some(decision), ..record }));
    }

    fn issue_key(&mut self, label: String, expires_s: Option<u64>) -> Result<Operation, Error> {
        if expires_s.is_some_and(|expires_s| expires_s <= self.now_s()) {
            return Err(Error::invalid(Field::Expiry, "Select an expiry in the future."));
        }
        let expires = expires_s.map(written_time).transpose()?;
        let secret = api_key_of(self.submission.key);
        let digest = ApiKeyDigest::of(secret.as_bytes());
        let record =
            Record { name: label, description: self.application.clone(), ..self.signed(String::new()) };
        self.names.push((Topic::Key(key_id(&digest)), record));
        self.key = Some(IssuedKey { secret });
        Ok(Operation::AddKey { digest, expires, keys_max: KEYS_PER_APPLICATION_MAX })
    }

    /// Records whose the key was, also if the portal has not issued it, so that its team sees who still tries it.
    fn revoke_key(&mut self, id: String) -> Operation {
        let topic = Topic::Key(id.clone());
        let known = self.overview.names.get(&topic).cloned().unwrap_or_default();
        self.decisions.push((topic, Record { description: self.application.clone(), ..known }));
        Operation::RevokeKey { id }
    }

    /// Returns a record that the actor has done something now.
    fn signed(&self, reason: String) -> Record {
        let actor = &self.overview.actor;
        let by = if actor.name.is_empty() { &actor.subject } else { &actor.name };
        let act = Act { by: by.clone(), at_s: self.now_s(), reason };
        Record { act: Some(act), subject: actor.subject.clone(), ..Record::default() }
    }

    fn now_s(&self) -> u64 {
        self.overview.now_ms / 1_000
    }
}

/// Returns the id of the application that a copy of a form has created. Whatever its lineage, it has the same end.
pub(super) fn created_by(tenant: &Tenant, submission: Submission) -> Option<String> {
    let end = successor_id("", submission);
    let consumers = tenant.gate.iter().flat_map(|gate| gate.consumers.all());
    consumers.map(|consumer| consumer.name.as_str()).find(|name| name.ends_with(&end)).map(str::to_owned)
}

/// Returns the name of a new lineage. Nobody can choose it, so it continues no count of another team.
fn new_id(submission: Submission) -> String {
    format!("app-{}", Hex(&submission.application))
}

/// Returns a name of its own, so that neither backends nor open forms take a successor for its predecessor.
fn successor_id(lineage: &str, submission: Submission) -> String {
    let [_, _, end @ ..] = submission.application;
    format!("{lineage}{}", Hex(&end))
}

/// Returns a time as documents have it.
fn written_time(unix_s: u64) -> Result<String, Error> {
    let written = (unix_s <= utc::TIME_S_MAX).then(|| utc::rfc_3339(unix_s));
    written.ok_or_else(|| Error::invalid(Field::Expiry, "Select an earlier expiry."))
}
