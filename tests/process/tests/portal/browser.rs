//! A user of the portal of `acme`, who opens its pages and submits their forms.

use std::net::SocketAddr;

use graticule_tests::{Node, TestRequest, TestResponse, ask, eventually};
use http::{Method, Uri};
use serde_json::json;

use crate::saas::{SOON, call, until_status};

pub(super) struct Browser {
    edge: SocketAddr,
    cookie: String,
}

impl Browser {
    /// Gets a link from `issuer`, and opens it at `edge`, which also gets all later requests.
    pub(super) async fn sign_in(issuer: &Node, edge: &Node, role: &str, team: &str) -> Self {
        let response = until_status(edge, &link(issuer, role, team).await, 303).await;
        let (cookie, _) = response.header("set-cookie").unwrap().split_once(';').unwrap();
        Self { edge: edge.http, cookie: cookie.to_owned() }
    }

    /// Returns a request with the user's session.
    pub(super) fn get(&self, path: &str) -> TestRequest {
        TestRequest::get(HOST, path).header("cookie", &self.cookie)
    }

    /// Reloads a page until it contains all of these texts, and returns its HTML.
    pub(super) async fn until_shown(&self, path: &str, texts: &[&str]) -> String {
        eventually(&format!("{path} shows {texts:?}"), SOON, async || {
            let response = ask(self.edge, &self.get(path)).await;
            let html = String::from_utf8_lossy(&response.body).into_owned();
            let is_shown = response.status == 200 && texts.iter().all(|text| html.contains(text));
            if is_shown { Ok(html) } else { Err(response) }
        })
        .await
    }

    /// Opens a page, fills in the form that has this button, submits it, and expects `status`.
    pub(super) async fn submit(
        &self,
        path: &str,
        button: &str,
        fields: &[(&str, &str)],
        status: u16,
    ) -> TestResponse {
        let button = format!(">{button}</button>");
        let html = self.until_shown(path, &[&button]).await;
        let (_, form) = html.split_once(&button).unwrap().0.rsplit_once("<form").unwrap();
        let hidden = form.split("type=\"hidden\"").skip(1);
        let hidden = hidden.map(|input| (between(input, "name=\"", "\""), between(input, "value=\"", "\"")));
        let body = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(hidden)
            .extend_pairs(fields)
            .finish();
        let request = TestRequest::with(Method::POST, HOST, between(form, "action=\"", "\""), body)
            .header("cookie", &self.cookie)
            .header("origin", &format!("http://{HOST}"))
            .header("content-type", "application/x-www-form-urlencoded");
        let response = eventually("a signer and the leader are reachable", SOON, async || {
            let response = ask(self.edge, &request).await;
            if response.status == 503 { Err(response) } else { Ok(response) }
        })
        .await;
        assert_eq!(response.status, status, "{request:?}: {response:?}");
        response
    }
}

/// Returns the request with which a browser opens a new link from `issuer`.
pub(super) async fn link(issuer: &Node, role: &str, team: &str) -> TestRequest {
    let user = json!({ "subject": format!("{role} of {team}"), "name": role, "role": role, "teams": [team] });
    let link = call(issuer, &[], "POST tenants/acme/portal-links", user).await.has(201);
    let url: Uri = link["url"].as_str().unwrap().parse().unwrap();
    assert_eq!(url.host(), Some(HOST));
    TestRequest::get(HOST, url.path_and_query().unwrap().as_str())
}

/// Returns the text from the first `start` to the next `end`.
pub(super) fn between<'h>(html: &'h str, start: &str, end: &str) -> &'h str {
    let found = html.split_once(start).and_then(|(_, rest)| rest.split_once(end));
    found.unwrap_or_else(|| panic!("no `{start}` in {html}")).0
}

/// The portal needs no TLS below `.localhost`.
const HOST: &str = "acme.portal.localhost";
