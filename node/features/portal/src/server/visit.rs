//! What the handlers know about a request: its tenant, and who is signed in.

use std::sync::Arc;

use graticule_node_base::text::Hex;
use graticule_node_policy::policy::{Policy, Tenant};
use graticule_node_portal_core::form::{Done, Fields};
use graticule_node_portal_core::route::Route;
use graticule_node_portal_core::seal::{Keys, Sealed};
use graticule_node_portal_core::session::{self, CookieName, Session};
use graticule_node_portal_core::view::{ErrorPage, Frame, User};
use graticule_node_state::PortalRequest;
use http::header;

use super::reply::{Failure, Reply};
use super::{PortalServer, random};
use crate::applications::{Actor, open_requests, sign_ins};
use crate::origin::Origin;

/// A request for the portal of a tenant, by anyone.
#[derive(Clone)]
pub(super) struct Visit {
    pub(super) server: Arc<PortalServer>,
    pub(super) policy: Arc<Policy>,
    pub(super) tenant: Arc<Tenant>,
    pub(super) origin: Origin,
    pub(super) query: Fields,
    /// The time of the fleet, in seconds since 1970.
    pub(super) now_s: u64,
}

/// A visit by someone who is signed in to its tenant.
#[derive(Clone)]
pub(super) struct Member {
    pub(super) visit: Visit,
    pub(super) keys: Keys,
    /// The value of the cookie.
    pub(super) sealed_session: String,
    pub(super) session: Session,
}

impl Visit {
    pub(super) fn of(server: Arc<PortalServer>, request: &PortalRequest) -> Self {
        let port = request.authority.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
        Self {
            now_s: server.shared.time.now_s(&*server.world.clock),
            server,
            policy: Arc::clone(&request.policy),
            tenant: Arc::clone(&request.tenant),
            origin: Origin { is_secure: request.is_secure, port },
            query: Fields::parse(request.target.query().unwrap_or_default().as_bytes()),
        }
    }

    /// Returns the origin of the portal, as browsers write it.
    pub(super) fn own_origin(&self) -> String {
        self.origin.with_host(self.tenant.portal_host.as_deref().unwrap_or_default())
    }

    /// Returns the frame of a page for someone who is not signed in.
    pub(super) fn frame(&self) -> Frame {
        let portal = self.tenant.portal.as_deref();
        let title = portal.and_then(|portal| portal.title(&self.tenant.id));
        Frame {
            title: title.unwrap_or_else(|| self.tenant.id.to_string()),
            has_logo: portal.is_some_and(|portal| portal.logo.is_some()),
            has_public_reference: portal.is_some_and(|portal| portal.has_public_reference),
            colour: portal.and_then(|portal| portal.colour),
            now_s: self.now_s,
            ..Frame::default()
        }
    }

    pub(super) fn actor(&self, keys: &Keys, user: &session::User) -> Actor {
        let mut teams = user.teams().to_vec();
        // A session of an earlier release may lack it.
        let personal = session::personal_team(user.subject());
        if !teams.contains(&personal) {
            teams.push(personal);
        }
        Actor {
            tenant: self.tenant.id.clone(),
            life: self.tenant.life.clone(),
            subject: user.subject().to_owned(),
            name: user.name().to_owned(),
            is_admin: user.is_admin(),
            teams,
            applications: user.applications().to_vec(),
            team_key: keys.team_key(),
        }
    }

    pub(super) fn seal<T: Sealed>(&self, keys: &Keys, value: &T) -> Result<String, Failure> {
        keys.seal(value, self.now_s, random()?).ok_or_else(Failure::internal)
    }

    pub(super) async fn error_page(
        &self,
        failure: Failure,
        frame: Frame,
        request_id: Option<String>,
    ) -> Reply {
        let Failure { status, message, allow } = failure;
        let frame = Frame { done: None, ..frame };
        let rendering = self.in_background(move || {
            ErrorPage { status, message: &message, request_id: request_id.as_deref() }.render(&frame)
        });
        let reply = match rendering.await {
            Ok(html) => Reply::page(html).with_status(status),
            Err(failure) => {
                Reply::new("text/plain; charset=utf-8", failure.message).with_status(failure.status)
            }
        };
        match allow {
            Some(allow) => reply.with_header(header::ALLOW, allow),
            None => reply,
        }
    }

    /// Runs work that grows with the tenant's data, such as rendering, off the control runtime.
    pub(super) async fn in_background<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Failure> {
        self.server.secrets.background().run(work).await.map_err(|_| Failure::internal())
    }
}

impl Member {
    /// Returns `None` unless the cookie is a current session of this tenant in this life, whose user has not signed out.
    pub(super) async fn of(visit: &Visit, keys: &Keys, cookie: &str) -> Result<Option<Self>, Failure> {
        let Ok((session, sealed_s)) = keys.open_dated::<Session>(cookie, visit.now_s) else {
            return Ok(None);
        };
        let records = sign_ins::read(&visit.server.applications, &visit.tenant).await;
        if records.ok_or_else(Failure::sign_ins_unavailable)?.has_ended(&session, sealed_s) {
            return Ok(None);
        }
        Ok(Some(Self {
            visit: visit.clone(),
            keys: keys.clone(),
            sealed_session: cookie.to_owned(),
            session,
        }))
    }

    pub(super) fn is_admin(&self) -> bool {
        self.session.user.is_admin()
    }

    pub(super) fn authorize(&self, route: &Route) -> Result<(), Failure> {
        if route.needs_admin() && !self.is_admin() {
            return Err(Failure::new(403, "Only an admin of this portal can do this."));
        }
        Ok(())
    }

    /// Returns the fields of a form, if a page of this session has sent it.
    pub(super) fn read_form(&self, body: &[u8]) -> Result<Fields, Failure> {
        let fields = Fields::parse(body);
        if !self.session.has_form_token(fields.get("token")) {
            let message = "This form is from another session. Nothing was changed. Load its page again, and send it once more.";
            return Err(Failure::new(403, message));
        }
        Ok(fields)
    }

    pub(super) fn actor(&self) -> Actor {
        self.visit.actor(&self.keys, &self.session.user)
    }

    pub(super) fn frame(&self) -> Frame {
        let user = User {
            name: self.session.user.name().to_owned(),
            is_admin: self.is_admin(),
            teams: self.session.user.teams().to_vec(),
            lacks_teams: self.session.user.lacks_teams,
            token: self.session.form_token().to_owned(),
        };
        let done = Done::read(&self.visit.query, &self.keys, &self.session, self.visit.now_s);
        let open_requests = if self.is_admin() { open_requests(&self.visit.tenant).count() } else { 0 };
        let nonce = random::<16>().map_or_default(|random| Hex(&random).to_string());
        Frame { user: Some(user), done, nonce, open_requests, ..self.visit.frame() }
    }

    /// Renders a page off the control runtime.
    pub(super) async fn render<T: Send + 'static>(
        &self,
        page: impl FnOnce(&Self, &Frame) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let member = self.clone();
        self.visit.in_background(move || page(&member, &member.frame())).await
    }
}

pub(super) fn cookie(request: &PortalRequest, name: CookieName) -> Option<&str> {
    request.headers.get_all(header::COOKIE).iter().find_map(|header| name.find(header.as_bytes()))
}
