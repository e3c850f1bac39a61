//! What the forms of the portal send, and what is wrong with it.

use serde::{Deserialize, Serialize};

use crate::applications::{Command, Field, NAME_CHARS_MAX, TEXT_CHARS_MAX};
use crate::route::{Action, Route, Verb};
use crate::seal::{Keys, Sealed};
use crate::session::Session;

/// The fields of a form or a query, as they were typed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Fields(Vec<(String, String)>);

/// What is wrong with a form.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mistake {
    /// `None` if it concerns the whole form.
    pub field: Option<Field>,
    /// Full sentences for the user.
    pub message: String,
}

/// A form that was refused. Its page shows it again as it was typed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attempt {
    pub action: Action,
    pub fields: Fields,
    pub mistake: Mistake,
}

/// The result of a form, which the page after the redirect reports. It is sealed, so that no link can claim a success.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Done {
    pub(crate) message: String,
    /// Whether all nodes have confirmed the change.
    pub(crate) is_confirmed: bool,
    /// The form token of the only session that sees it.
    token: String,
}

/// What all copies of one sent form have in common, at every node, and no other form has. Its parts are secret and
/// independent of each other.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Submission {
    /// Its idempotency key in the history.
    pub id: [u8; 16],
    /// For the id of the application that it creates.
    pub application: [u8; 6],
    /// For the API key that it issues.
    pub key: [u8; 24],
}

impl Fields {
    /// Further fields are ignored.
    pub const COUNT_MAX: usize = 256;

    /// Reads `application/x-www-form-urlencoded`. Bytes that are no UTF-8 become U+FFFD.
    pub fn parse(encoded: &[u8]) -> Self {
        Self(form_urlencoded::parse(encoded).into_owned().take(Self::COUNT_MAX).collect())
    }

    /// Returns the first value of a field, or the empty string.
    pub fn get(&self, name: &str) -> &str {
        self.0.iter().find(|(other, _)| other == name).map_or("", |(_, value)| value)
    }

    /// Returns all values of a field.
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(other, _)| other == name).map(|(_, value)| value.as_str())
    }

    /// Returns a text without surrounding white space, and with `\n` for the line breaks that browsers send.
    fn text(&self, field: Field, chars_max: usize) -> Result<String, Mistake> {
        let name = field_name(field);
        let text = self.get(name).trim().replace("\r\n", "\n");
        let chars = text.chars().count();
        if chars > chars_max {
            let message = format!("The {name} has {chars} characters. Shorten it to at most {chars_max}.");
            return Err(Mistake::of(field, message));
        }
        let is_multiline = matches!(field, Field::Description | Field::Reason);
        let is_permitted =
            |found: char| !found.is_control() || (is_multiline && matches!(found, '\n' | '\t'));
        if !text.chars().all(is_permitted) {
            return Err(Mistake::of(field, format!("The {name} contains a control character. Remove it.")));
        }
        Ok(text)
    }

    fn required(&self, field: Field, chars_max: usize, missing: &str) -> Result<String, Mistake> {
        let text = self.text(field, chars_max)?;
        if text.is_empty() { Err(Mistake::of(field, missing)) } else { Ok(text) }
    }

    fn name(&self) -> Result<String, Mistake> {
        self.required(Field::Name, NAME_CHARS_MAX, "Enter a name for the application.")
    }

    fn scope(&self) -> Result<String, Mistake> {
        match self.get("scope") {
            "" => Err(Mistake::of(Field::Scopes, "Select at least one scope.")),
            scope => Ok(scope.to_owned()),
        }
    }

    fn scopes(&self) -> Result<Vec<String>, Mistake> {
        self.scope()?;
        let mut scopes: Vec<_> = self.all("scope").map(str::to_owned).collect();
        scopes.sort();
        scopes.dedup();
        Ok(scopes)
    }

    /// Returns the time that is `days` from now.
    fn expiry_s(&self, days_min: u64, now_s: u64) -> Result<u64, Mistake> {
        match self.get("days").trim().parse::<u64>() {
            Ok(days) if (days_min..=EXPIRY_DAYS_MAX).contains(&days) => {
                Ok(now_s.saturating_add(days * 86_400))
            }
            _ => Err(Mistake::of(
                Field::Expiry,
                format!("Select an expiry of {days_min} to {EXPIRY_DAYS_MAX} days."),
            )),
        }
    }
}

impl Submission {
    /// The hidden field that differs each time that a page is loaded.
    pub(crate) const NONCE: &'static str = "nonce";

    /// A form without a nonce, as a script sends it, is never a copy: `random` then sets it apart.
    pub fn of(keys: &Keys, action: &Action, fields: &Fields, random: [u8; 16]) -> Self {
        let path = Route::Change(action.clone()).path();
        let salt: &[u8] = if fields.get(Self::NONCE).is_empty() { &random } else { &[] };
        let derive = |purpose: &str| {
            let mut parts = vec![purpose.as_bytes(), salt, path.as_bytes()];
            parts.extend(fields.0.iter().flat_map(|(name, value)| [name.as_bytes(), value.as_bytes()]));
            keys.secret_for(&parts)
        };
        Self {
            id: first_bytes(derive("form id")),
            application: first_bytes(derive("form application")),
            key: first_bytes(derive("form key")),
        }
    }
}

fn first_bytes<const BYTES: usize>(secret: [u8; 32]) -> [u8; BYTES] {
    std::array::from_fn(|at| secret[at])
}

impl Mistake {
    fn of(field: Field, message: impl Into<String>) -> Self {
        Self { field: Some(field), message: message.into() }
    }
}

impl Action {
    /// Returns what the form asks for. Whether the session may do that is not checked here.
    pub fn command(&self, fields: &Fields, now_s: u64) -> Result<Command, Mistake> {
        let description = || fields.text(Field::Description, TEXT_CHARS_MAX);
        let reason = || fields.text(Field::Reason, TEXT_CHARS_MAX);
        let Self::Edit { application, verb } = self else {
            return Ok(Command::Create {
                name: fields.name()?,
                // It is not trimmed, because it must equal one of the session.
                team: fields.get("team").to_owned(),
                description: description()?,
            });
        };
        let application = application.clone();
        Ok(match verb {
            Verb::Rename => {
                Command::Rename { application, name: fields.name()?, description: description()? }
            }
            Verb::Delete if fields.get("confirm").is_empty() => {
                let message = "Confirm that the application and its keys are to be deleted.".to_owned();
                return Err(Mistake { field: None, message });
            }
            Verb::Delete => Command::Delete { application },
            Verb::Request => Command::Request {
                application,
                scopes: fields.scopes()?,
                reason: fields.required(
                    Field::Reason,
                    TEXT_CHARS_MAX,
                    "Say why the application needs access.",
                )?,
            },
            Verb::Cancel => Command::Cancel { application, scope: fields.scope()? },
            Verb::Approve => Command::Approve { application, scope: fields.scope()?, reason: reason()? },
            Verb::Reject => Command::Reject { application, scope: fields.scope()?, reason: reason()? },
            Verb::Withdraw => Command::Withdraw { application, scope: fields.scope()?, reason: reason()? },
            Verb::IssueKey => Command::IssueKey {
                application,
                label: fields.text(Field::Label, NAME_CHARS_MAX)?,
                expires_s: if fields.get("days").is_empty() {
                    None
                } else {
                    Some(fields.expiry_s(1, now_s)?)
                },
            },
            Verb::ExpireKey(key) => {
                Command::ExpireKey { application, key: key.clone(), expires_s: fields.expiry_s(0, now_s)? }
            }
            Verb::RevokeKey(key) => Command::RevokeKey { application, key: key.clone() },
        })
    }

    /// Returns the page that has the form.
    pub fn origin(&self, fields: &Fields) -> Route {
        match (self, fields.get("from")) {
            (Self::Create, _) => Route::Applications,
            (Self::Edit { .. }, "access") => Route::Access,
            (Self::Edit { .. }, "keys") => Route::Keys,
            (Self::Edit { application, .. }, _) => Route::Application(application.clone()),
        }
    }

    /// Returns the page that reports the form's success for the application with this id.
    pub fn next(&self, fields: &Fields, application: &str) -> Route {
        match self {
            Self::Create => Route::Application(application.to_owned()),
            Self::Edit { verb: Verb::Delete, .. } => Route::Applications,
            Self::Edit { .. } => self.origin(fields),
        }
    }

    /// Returns what that page says.
    pub fn done(&self, fields: &Fields, is_granted: bool, is_confirmed: bool) -> Done {
        let message = match self {
            Self::Create => "The application is created. Next, request access to an API.",
            Self::Edit { verb, .. } => match verb {
                Verb::Rename => "The changes are saved.",
                Verb::Delete => "The application and its keys are deleted.",
                Verb::Request if !is_granted => {
                    "Access is requested. The decision of an admin will appear on this page."
                }
                Verb::Request | Verb::Approve => "Access is granted.",
                Verb::Cancel => "The request is cancelled.",
                Verb::Reject => "The request is rejected.",
                Verb::Withdraw => "Access is withdrawn.",
                Verb::IssueKey => "The key is issued.",
                Verb::ExpireKey(_) => "The expiry of the key is set.",
                Verb::RevokeKey(_) => "The key is revoked.",
            },
        };
        Done { message: message.to_owned(), is_confirmed, token: fields.get("token").to_owned() }
    }
}

impl Done {
    /// The parameter of the query that has it.
    pub const PARAMETER: &'static str = "done";

    /// Returns the result in a query, if a form of this session has just had it.
    pub fn read(query: &Fields, keys: &Keys, session: &Session, now_s: u64) -> Option<Self> {
        let done: Self = keys.open(query.get(Self::PARAMETER), now_s).ok()?;
        session.has_form_token(&done.token).then_some(done)
    }
}

impl Sealed for Done {
    const PURPOSE: &'static str = "done";
    const LIFETIME_S: u64 = 60;
}

/// Returns the name of a field in forms.
pub(crate) fn field_name(field: Field) -> &'static str {
    match field {
        Field::Name => "name",
        Field::Description => "description",
        Field::Team => "team",
        Field::Scopes => "scope",
        Field::Reason => "reason",
        Field::Label => "label",
        Field::Expiry => "days",
    }
}

const EXPIRY_DAYS_MAX: u64 = 3_650;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seal::FleetSecret;
    use crate::session::{Role, User};

    fn edit(verb: Verb) -> Action {
        Action::Edit { application: "app-1".to_owned(), verb }
    }

    fn command(action: &Action, body: &str) -> Result<Command, Mistake> {
        action.command(&Fields::parse(body.as_bytes()), 1_000)
    }

    #[test]
    fn texts_are_trimmed_and_limited_in_characters() {
        let name = "ä".repeat(NAME_CHARS_MAX);
        let created = command(&Action::Create, &format!("name=+{name}+&team=red&description=a%0D%0Ab"));
        let Ok(Command::Create { name: found, team, description }) = created else { panic!("refused") };
        assert_eq!((found.as_str(), team.as_str(), description.as_str()), (name.as_str(), "red", "a\nb"));
        let mistake = command(&Action::Create, &format!("name={name}x&team=red")).unwrap_err();
        assert_eq!(mistake.message, "The name has 81 characters. Shorten it to at most 80.");
    }

    #[test]
    fn mistakes_name_their_field() {
        let expire = || edit(Verb::ExpireKey("key-1".to_owned()));
        for (action, body, field) in [
            (Action::Create, "name=+&team=red", Some(Field::Name)),
            (Action::Create, "name=a%0Ab&team=red", Some(Field::Name)),
            (edit(Verb::Rename), "name=a&description=%00", Some(Field::Description)),
            (edit(Verb::Request), "reason=why", Some(Field::Scopes)),
            (edit(Verb::Request), "scope=orders", Some(Field::Reason)),
            (edit(Verb::IssueKey), "days=0", Some(Field::Expiry)),
            (edit(Verb::IssueKey), "days=18446744073709551615", Some(Field::Expiry)),
            (expire(), "", Some(Field::Expiry)),
            (expire(), "days=-1", Some(Field::Expiry)),
            (edit(Verb::Delete), "", None),
        ] {
            assert_eq!(command(&action, body).unwrap_err().field, field, "{body}");
        }
    }

    #[test]
    fn keys_expire_after_whole_days_or_never() {
        let issue = |body| command(&edit(Verb::IssueKey), body);
        assert!(matches!(issue("days="), Ok(Command::IssueKey { expires_s: None, .. })));
        assert!(matches!(issue("days=2"), Ok(Command::IssueKey { expires_s: Some(173_800), .. })));
        let expired = command(&edit(Verb::ExpireKey("key-1".to_owned())), "days=0");
        assert!(matches!(expired, Ok(Command::ExpireKey { expires_s: 1_000, .. })));
    }

    #[test]
    fn a_form_leads_only_to_pages_of_the_portal() {
        let next = |verb, body: &str| edit(verb).next(&Fields::parse(body.as_bytes()), "app-1").path();
        assert_eq!(next(Verb::Reject, "from=access"), "/access");
        assert_eq!(next(Verb::Request, "from=//other.example"), "/applications/app-1");
        assert_eq!(next(Verb::Delete, ""), "/applications");
    }

    #[test]
    fn only_copies_of_a_form_are_the_same_submission() {
        let secret = FleetSecret::parse(&[b'a'; 32]).unwrap();
        let of = |tenant, verb, body: &str, random| {
            let keys = secret.keys(tenant, "first", 0);
            Submission::of(&keys, &edit(verb), &Fields::parse(body.as_bytes()), [random; 16])
        };
        let first = of("acme", Verb::IssueKey, "token=a&nonce=1", 0);
        assert!(first == of("acme", Verb::IssueKey, "token=a&nonce=1", 1));
        assert!(!first.key.starts_with(&first.id) && !first.key.starts_with(&first.application));
        for other in [
            of("beta", Verb::IssueKey, "token=a&nonce=1", 0),
            of("acme", Verb::Delete, "token=a&nonce=1", 0),
            of("acme", Verb::IssueKey, "token=b&nonce=1", 0),
            of("acme", Verb::IssueKey, "token=a&nonce=2", 0),
            of("acme", Verb::IssueKey, "token=a&nonce=1&label=x", 0),
        ] {
            assert!(other.id != first.id && other.application != first.application && other.key != first.key);
        }
        assert!(of("acme", Verb::IssueKey, "token=a", 0) != of("acme", Verb::IssueKey, "token=a", 1));
    }

    #[test]
    fn only_the_session_of_a_form_sees_its_result_and_only_for_a_minute() {
        let keys = FleetSecret::parse(&[b'a'; 32]).unwrap().keys("acme", "first", 0);
        let user = User::new("one".to_owned(), "Admin A".to_owned(), Role::Admin, Vec::new()).unwrap();
        let [own, other] = [1, 2].map(|random| Session::new(user.clone(), [random; 18]));
        let form = Fields::parse(format!("token={}", own.form_token()).as_bytes());
        let sealed = keys.seal(&edit(Verb::Withdraw).done(&form, false, false), 1_000, [0; 24]).unwrap();
        let read = |value: &str, session, now_s| {
            let done = Done::read(&Fields::parse(format!("done={value}").as_bytes()), &keys, session, now_s);
            done.map(|done| (done.message, done.is_confirmed))
        };
        assert_eq!(read(&sealed, &own, 1_059), Some(("Access is withdrawn.".to_owned(), false)));
        assert_eq!(read(&sealed, &own, 1_060), None);
        assert_eq!(read(&sealed, &other, 1_000), None);
        assert_eq!(read("withdrawn", &own, 1_000), None);
    }
}
