//! A person who is signed in at the demo's portal, and fills in its forms.

use std::io;

use bytes::Bytes;
use http::{HeaderName, Response, header};

use super::{Home, PORTAL_HOST, Person, link, succeed};
use crate::client::{get, post};

/// A session at one node.
#[derive(Debug)]
pub(super) struct Visitor {
    address: String,
    cookie: String,
    /// What every form has to contain.
    token: String,
}

impl Visitor {
    pub(super) async fn sign_in(home: Home, person: Person) -> io::Result<Self> {
        let address = home.http.to_string();
        let url: http::Uri = link(home.admin, person).await?.parse().map_err(io::Error::other)?;
        let target = url.path_and_query().map_or("/", |target| target.as_str());
        let host = [(header::HOST, PORTAL_HOST)];
        let signed_in = succeed(url.path(), || get(&address, target, &host)).await?;
        let cookie =
            header_of(&signed_in, &header::SET_COOKIE)?.split(';').next().unwrap_or_default().to_owned();

        let headers = [(header::HOST, PORTAL_HOST), (header::COOKIE, cookie.as_str())];
        let page = succeed(APPLICATIONS, || get(&address, APPLICATIONS, &headers)).await?;
        let token = between(&page, r#"name="token" value=""#, '"')?;
        Ok(Self { address, cookie, token })
    }

    /// Returns the path of the new application.
    pub(super) async fn create_application(
        &self,
        team: &str,
        name: &str,
        description: &str,
    ) -> io::Result<String> {
        let created = self
            .submit(APPLICATIONS, &[("team", team), ("name", name), ("description", description)])
            .await?;
        Ok(header_of(&created, &header::LOCATION)?.split(['?', '#']).next().unwrap_or_default().to_owned())
    }

    pub(super) async fn request_access(
        &self,
        application: &str,
        scope: &str,
        reason: &str,
    ) -> io::Result<()> {
        self.submit(&format!("{application}/request"), &[("scope", scope), ("reason", reason)])
            .await
            .map(drop)
    }

    pub(super) async fn approve(&self, application: &str, scope: &str) -> io::Result<()> {
        self.submit(&format!("{application}/approve"), &[("scope", scope)]).await.map(drop)
    }

    pub(super) async fn issue_key(&self, application: &str, label: &str) -> io::Result<String> {
        let page = self.submit(&format!("{application}/keys"), &[("label", label)]).await?;
        between(&page, r#"id="key">"#, '<')
    }

    async fn submit(&self, path: &str, fields: &[(&str, &str)]) -> io::Result<Response<Bytes>> {
        let form = form_urlencoded::Serializer::new(String::new())
            .append_pair("token", &self.token)
            .extend_pairs(fields)
            .finish();
        let origin = format!("http://{PORTAL_HOST}");
        let headers = [
            (header::HOST, PORTAL_HOST),
            (header::ORIGIN, origin.as_str()),
            (header::COOKIE, self.cookie.as_str()),
            (header::CONTENT_TYPE, "application/x-www-form-urlencoded"),
        ];
        succeed(path, || post(&self.address, path, &headers, form.clone().into())).await
    }
}

fn header_of<'r>(response: &'r Response<Bytes>, name: &HeaderName) -> io::Result<&'r str> {
    let value = response.headers().get(name).and_then(|value| value.to_str().ok());
    value.ok_or_else(|| io::Error::other(format!("a response lacks the header {name}")))
}

/// Returns the text of a page from the first `start` to the next `end`, without either.
fn between(page: &Response<Bytes>, start: &str, end: char) -> io::Result<String> {
    let html = String::from_utf8_lossy(page.body());
    let found = html.split_once(start).and_then(|(_, rest)| rest.split_once(end));
    found.map(|(text, _)| text.to_owned()).ok_or_else(|| io::Error::other(format!("a page lacks {start}")))
}

const APPLICATIONS: &str = "/applications";
