//! The entries for an application's scopes and keys, which several pages list.

use askama::Template;
use askama::filters::HtmlSafe;
use graticule_node_base::utc;

use super::controls::{Button, Choice, Form, Forms, Input};
use super::format;
use super::parts::{Badge, Link, Tone};
use crate::applications::{Access, AccessState, Act, Application, Key, Listing};
use crate::route::{Action, Route, Verb};
use crate::view::Frame;

#[derive(Template)]
#[template(path = "parts/item.html")]
pub(super) struct Item {
    /// The application, on pages that list several.
    owner: Option<Link>,
    title: String,
    badge: Badge,
    facts: Vec<String>,
    events: Vec<Event>,
    forms: Vec<Form>,
    /// What unfolds the forms; empty if they are always shown.
    summary: &'static str,
}

/// Who has done what, and why.
struct Event {
    what: &'static str,
    by: String,
    time: String,
    reason: String,
}

/// Makes the entries of one page.
pub(super) struct Items<'a> {
    pub(super) frame: &'a Frame,
    pub(super) listing: &'a Listing,
    pub(super) forms: Forms<'a>,
    /// Whether entries name their application.
    pub(super) has_owners: bool,
}

impl HtmlSafe for Item {}

impl Item {
    fn is_unfolded(&self) -> bool {
        self.forms.iter().any(|form| form.is_attempted)
    }
}

impl Items<'_> {
    pub(super) fn access(&self, application: &Application, access: &Access) -> Item {
        let (tone, state) = match access.state {
            AccessState::Requested => (Tone::Warning, "Requested"),
            AccessState::Granted => (Tone::Good, "Granted"),
            AccessState::Rejected => (Tone::Bad, "Rejected"),
            AccessState::Withdrawn => (Tone::Neutral, "Withdrawn"),
        };
        let mut item = self.item(application, &access.scope, Badge::new(tone, state));
        let offered = self.listing.offered.iter().find(|offered| offered.scope == access.scope);
        item.facts.extend(offered.map(|offered| opens(&offered.apis)).filter(|fact| !fact.is_empty()));
        item.events.extend(access.request.as_ref().map(|act| Event::of("Requested", act)));
        if access.state != AccessState::Requested {
            item.events.extend(access.decision.as_ref().map(|act| Event::of(state, act)));
        }
        let action = |verb| edit(application, verb);
        let (inputs, buttons) = match access.state {
            _ if self.listing.is_read_only => return item,
            AccessState::Rejected | AccessState::Withdrawn => return item,
            AccessState::Requested if self.frame.is_admin() => (
                // In a single line, the key Enter would approve.
                vec![Input::lines("reason", "Note to the team")],
                vec![
                    Button::primary("Approve", action(Verb::Approve)),
                    Button::dangerous("Reject", action(Verb::Reject)),
                ],
            ),
            AccessState::Requested => {
                (Vec::new(), vec![Button::quiet("Cancel request", action(Verb::Cancel))])
            }
            AccessState::Granted => {
                item.summary = "Withdraw";
                let hint = "All keys of the application lose this scope at once.";
                (
                    vec![Input::lines("reason", "Note to the team").hinted(hint)],
                    vec![Button::dangerous("Withdraw access", action(Verb::Withdraw))],
                )
            }
        };
        item.forms.push(self.forms.form(Some(&access.scope), inputs, buttons));
        item
    }

    pub(super) fn key(&self, application: &Application, key: &Key) -> Item {
        let now_s = self.frame.now_s;
        let is_expired = is_expired(key, now_s);
        let badge =
            if is_expired { Badge::new(Tone::Neutral, "Expired") } else { Badge::new(Tone::Good, "Active") };
        let mut item = self.item(application, if key.label.is_empty() { &key.id } else { &key.label }, badge);
        if !key.label.is_empty() {
            item.facts.push(key.id.clone());
        }
        item.facts.push(match key.expires_s {
            Some(expires_s) if is_expired => format!("Expired {}", format::minute(expires_s)),
            Some(expires_s) => format!("Expires {}", format::minute(expires_s)),
            None => "Never expires".to_owned(),
        });
        item.facts.push(match key.last_used_s {
            Some(used_s) => format!("Last used {}", utc::day(used_s)),
            None => "No use recorded".to_owned(),
        });
        item.events.extend(key.issued.as_ref().map(|act| Event::of("Issued", act)));
        if self.listing.is_read_only {
            return item;
        }
        item.summary = "Manage";
        if !is_expired {
            let is_earlier =
                |days: &u64| key.expires_s.is_none_or(|end_s| now_s.saturating_add(days * 86_400) < end_s);
            let choices = [30, 7, 1, 0].into_iter().filter(is_earlier).map(Choice::in_days);
            let input =
                Input::select("days", "Expires", choices).hinted("An expiry can only be brought forward.");
            let button = Button::quiet("Set expiry", edit(application, Verb::ExpireKey(key.id.clone())));
            item.forms.push(self.forms.form(None, vec![input], vec![button]));
        }
        let button = Button::dangerous("Revoke key", edit(application, Verb::RevokeKey(key.id.clone())));
        item.forms.push(self.forms.form(None, Vec::new(), vec![button]));
        item
    }

    fn item(&self, application: &Application, title: &str, badge: Badge) -> Item {
        Item {
            owner: self
                .has_owners
                .then(|| Link::to(&Route::Application(application.id.clone()), &application.name)),
            title: title.to_owned(),
            badge,
            facts: self.has_owners.then(|| application.owner()).flatten().into_iter().collect(),
            events: Vec::new(),
            forms: Vec::new(),
            summary: "",
        }
    }
}

impl Event {
    fn of(what: &'static str, act: &Act) -> Self {
        Self { what, by: act.by.clone(), time: format::minute(act.at_s), reason: act.reason.clone() }
    }
}

pub(super) fn edit(application: &Application, verb: Verb) -> Action {
    Action::Edit { application: application.id.clone(), verb }
}

pub(super) fn is_expired(key: &Key, now_s: u64) -> bool {
    key.expires_s.is_some_and(|expires_s| expires_s <= now_s)
}

/// Describes a scope by the names of its APIs.
pub(super) fn opens(apis: &[String]) -> String {
    match apis {
        [] => String::new(),
        [api] => format!("Opens the API {api}"),
        _ => format!("Opens the APIs {}", apis.join(", ")),
    }
}
