//! The pages of applications, their access and their keys.

use askama::Template;
use askama::filters::HtmlSafe;
use graticule_node_base::utc;

use super::controls::{Button, Choice, Form, Forms, Input};
use super::items::{Item, Items, edit, is_expired, opens};
use super::parts::{Cell, Column, Empty, Link, Table, Tone};
use super::{Shell, UNCONFIRMED};
use crate::applications::{AccessState, Application, OfferedScope};
use crate::route::{Action, Route, Verb};
use crate::session::is_personal;
use crate::view::{AccessPage, Api, ApplicationPage, ApplicationsPage, Frame, IssuedKeyPage, KeysPage};

#[derive(Template)]
#[template(path = "applications.html")]
struct ApplicationsHtml {
    table: Table,
    empty: Empty,
    create: Option<Form>,
}

#[derive(Template)]
#[template(path = "application.html")]
struct ApplicationHtml<'a> {
    application: &'a Application,
    usage: String,
    calls: String,
    access: Vec<Item>,
    keys: Vec<Item>,
    is_automatic: bool,
    request: Option<Form>,
    issue: Option<Form>,
    rename: Option<Form>,
    delete: Option<Form>,
}

#[derive(Template)]
#[template(path = "access.html")]
struct AccessHtml {
    requests: Vec<Item>,
    no_requests: Empty,
    grants: Vec<Item>,
    no_grants: Empty,
}

#[derive(Template)]
#[template(path = "keys.html")]
struct KeysHtml {
    keys: Vec<Item>,
    empty: Empty,
}

#[derive(Template)]
#[template(path = "issued_key.html")]
struct IssuedKeyHtml<'a> {
    secret: &'a str,
    curl: Option<String>,
    api: Option<Link>,
    application: String,
}

impl HtmlSafe for ApplicationsHtml {}
impl HtmlSafe for ApplicationHtml<'_> {}
impl HtmlSafe for AccessHtml {}
impl HtmlSafe for KeysHtml {}
impl HtmlSafe for IssuedKeyHtml<'_> {}

impl ApplicationsPage<'_> {
    pub fn render(&self, frame: &Frame) -> String {
        const COLUMNS: &[Column] = &[
            Column::Text("Application"),
            Column::Text("Owner"),
            Column::Text("Access"),
            Column::Number("Active keys"),
        ];
        let rows = self.listing.applications.iter().map(|application| {
            let requested = scopes(application, AccessState::Requested);
            let keys = application.keys.iter().filter(|key| !is_expired(key, frame.now_s));
            vec![
                Cell::text(&application.name).linked(Some(Route::Application(application.id.clone()).path())),
                Cell::optional(application.owner().as_deref()),
                Cell::optional(Some(&scopes(application, AccessState::Granted))).detailed(
                    if requested.is_empty() { requested } else { format!("Requested: {requested}") },
                ),
                Cell::text(keys.count().to_string()),
            ]
        });
        let create = self.create(frame);
        let advice = match create {
            Some(_) => "Create one with the form. Then request access to an API, and issue a key.",
            None => "Ask the operator of this portal to add one.",
        };
        let html = ApplicationsHtml {
            table: Table::new("Applications", COLUMNS, rows),
            empty: Empty::new("No applications yet", advice),
            create,
        };
        let lead = "An application belongs to you or to a team, and has its own access, keys and usage.";
        let mut shell = Shell::new(frame, Some(Route::Applications), "Applications", lead);
        if frame.user.as_ref().is_some_and(|user| user.lacks_teams && !user.is_admin) {
            shell.warn("Your account has so many groups that some of your teams may be missing. If you need one of them, tell the operator of this portal.");
        }
        shell.with_listing(self.listing, self.attempt).render(&html)
    }

    fn create(&self, frame: &Frame) -> Option<Form> {
        let user = frame.user.as_ref().filter(|_| !self.listing.is_read_only)?;
        let team = if user.is_admin {
            Input::line("team", "Team").hinted("Optional. Spell it as in the sign-in of its members. Without a team, the application is yours.")
        } else {
            let personal = user.teams.iter().find(|team| is_personal(team));
            let own = Choice::new(personal.map_or("", String::as_str), "No team (personal)");
            let shared =
                user.teams.iter().filter(|team| !is_personal(team)).map(|team| Choice::new(team, team));
            Input::select("team", "Team", std::iter::once(own).chain(shared))
                .hinted("All members of a team can issue and revoke its keys.")
        };
        let inputs = vec![
            Input::line("name", "Name").required(),
            team,
            Input::lines("description", "Description").hinted("Optional."),
        ];
        let button = Button::primary("Create application", Action::Create);
        Some(Forms::new(frame, "", self.attempt).form(None, inputs, vec![button]))
    }
}

fn scopes(application: &Application, state: AccessState) -> String {
    let scopes = application.access.iter().filter(|access| access.state == state);
    scopes.map(|access| access.scope.as_str()).collect::<Vec<_>>().join(", ")
}

impl ApplicationPage<'_> {
    pub fn render(&self, frame: &Frame) -> String {
        let application = self.application;
        let forms = Forms::new(frame, "", self.attempt);
        let items = Items { frame, listing: self.listing, forms, has_owners: false };
        let form = |inputs, button| {
            (!self.listing.is_read_only).then(|| items.forms.form(None, inputs, vec![button]))
        };
        let mut expiries = vec![Choice::new("", "Never")];
        expiries.extend([7, 30, 90, 365].map(Choice::in_days));
        let confirmation = vec![Choice::new(
            "yes",
            "Revoke all its keys, and delete it for good. Its usage stays, and may count towards the quota of a later application of the same owner.",
        )];
        let consumer = crate::route::encode(&application.id);
        let html = ApplicationHtml {
            application,
            usage: format!("{}?consumer={consumer}", Route::Usage.path()),
            calls: format!("{}?consumer={consumer}", Route::Calls.path()),
            access: application.access.iter().map(|access| items.access(application, access)).collect(),
            keys: application.keys.iter().map(|key| items.key(application, key)).collect(),
            is_automatic: self.listing.is_automatic,
            request: self.request_inputs().and_then(|inputs| {
                form(inputs, Button::primary("Request access", edit(application, Verb::Request)))
            }),
            issue: form(
                vec![
                    Input::line("label", "Label").hinted("Optional, such as where the key is used."),
                    Input::select("days", "Expires", expiries),
                ],
                Button::primary("Issue key", edit(application, Verb::IssueKey)),
            ),
            rename: form(
                vec![
                    Input::line("name", "Name").filled(&application.name).required(),
                    Input::lines("description", "Description").filled(&application.description),
                ],
                Button::quiet("Save", edit(application, Verb::Rename)),
            ),
            delete: form(
                vec![Input::checkboxes("confirm", "Delete this application", confirmation).required()],
                Button::dangerous("Delete application", edit(application, Verb::Delete)),
            ),
        };
        let mut shell =
            Shell::new(frame, Some(Route::Applications), &application.name, &application.description);
        shell.parent = Some(Link::to(&Route::Applications, "All applications"));
        shell.with_listing(self.listing, self.attempt).render(&html)
    }

    /// Returns `None` if no scope is left to request.
    fn request_inputs(&self) -> Option<Vec<Input>> {
        let is_open = |offered: &&OfferedScope| {
            !self.application.access.iter().any(|access| {
                access.scope == offered.scope
                    && matches!(access.state, AccessState::Requested | AccessState::Granted)
            })
        };
        let choice = |offered: &OfferedScope| {
            let detail = if offered.is_preview {
                "Opens drafts, if an admin approves".to_owned()
            } else {
                opens(&offered.apis)
            };
            Choice::new(&offered.scope, &offered.scope).detailed(detail)
        };
        let choices: Vec<_> = self.listing.offered.iter().filter(is_open).map(choice).collect();
        let reason =
            Input::lines("reason", "Reason").hinted("What will the application do with it?").required();
        (!choices.is_empty()).then(|| vec![Input::checkboxes("scope", "Scopes", choices), reason])
    }
}

impl AccessPage<'_> {
    pub fn render(&self, frame: &Frame) -> String {
        let forms = Forms::new(frame, "access", self.attempt);
        let items = Items { frame, listing: self.listing, forms, has_owners: true };
        let entries = |state| {
            let applications = self.listing.applications.iter();
            let all = applications
                .flat_map(|application| application.access.iter().map(move |one| (application, one)));
            all.filter(move |(_, access)| access.state == state)
        };
        let mut requests: Vec<_> = entries(AccessState::Requested).collect();
        requests.sort_by_key(|(_, access)| access.request.as_ref().map(|act| act.at_s));
        let advice = if self.listing.is_automatic {
            "This portal approves requests automatically. Only those for drafts wait here."
        } else {
            "When a team requests access for one of its applications, you decide here."
        };
        let html = AccessHtml {
            requests: requests
                .into_iter()
                .map(|(application, access)| items.access(application, access))
                .collect(),
            no_requests: Empty::new("No open requests", advice),
            grants: entries(AccessState::Granted)
                .map(|(application, access)| items.access(application, access))
                .collect(),
            no_grants: Empty::new(
                "No application has access",
                "What you approve appears here, and can be withdrawn.",
            ),
        };
        let shell = Shell::new(
            frame,
            Some(Route::Access),
            "Access",
            "Decide which applications may call which APIs.",
        );
        shell.with_listing(self.listing, self.attempt).render(&html)
    }
}

impl KeysPage<'_> {
    pub fn render(&self, frame: &Frame) -> String {
        let forms = Forms::new(frame, "keys", self.attempt);
        let items = Items { frame, listing: self.listing, forms, has_owners: true };
        let mut keys = Vec::new();
        for application in &self.listing.applications {
            keys.extend(application.keys.iter().map(|key| items.key(application, key)));
        }
        let empty = Empty::new("No keys yet", "Open an application, or create one, and issue a key there.");
        let html = KeysHtml { keys, empty: empty.leading_to(&Route::Applications, "Go to applications") };
        let lead = "A key identifies an application. Issue new ones on the page of the application.";
        Shell::new(frame, Some(Route::Keys), "Keys", lead)
            .with_listing(self.listing, self.attempt)
            .render(&html)
    }
}

impl IssuedKeyPage<'_> {
    pub fn render(&self, frame: &Frame) -> String {
        let reachable = self.apis.iter().filter(|api| api.origin.is_some());
        let api: Option<&Api<'_>> =
            reachable.min_by_key(|api| (api.curl(self.secret).is_none(), api.is_deprecated));
        let html = IssuedKeyHtml {
            secret: self.secret,
            curl: api.and_then(|api| api.curl(self.secret)),
            api: api.map(|api| Link::to(&Route::Api(api.name.to_owned()), api.title())),
            application: Route::Application(self.application.to_owned()).path(),
        };
        let lead = "Copy it now, and keep it secret. It is not stored, so it cannot be shown again.";
        let mut shell = Shell::new(frame, Some(Route::Keys), "Your new key", lead);
        if !self.is_confirmed {
            shell.notify(Tone::Warning, "status", UNCONFIRMED);
        }
        shell.render(&html)
    }
}

impl ApplicationHtml<'_> {
    fn created(&self) -> Option<String> {
        self.application.created.as_ref().map(|act| utc::day(act.at_s))
    }
}
