//! A client of the tenant API that moves on to another node when one fails. It sends changes only while this replica leads.

use std::cell::Cell;
use std::future::poll_fn;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use bytes::Bytes;
use futures_util::future::join_all;
use graticule_cli_common::input::{SMALL_FILE_BYTES_MAX, read_certificates, read_text};
use graticule_node_api::Ready;
use graticule_node_api::tenants::{TenantCall, TenantProblem};
use http::{Method, Request, Uri, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use crate::term::Term;

pub(crate) struct Admin {
    client: Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    urls: Vec<Uri>,
    /// The index of the URL that is tried first.
    preferred: Cell<usize>,
    /// Whether a change has found no majority of the voters since this was last reset.
    lacks_majority: Cell<bool>,
    token_file: PathBuf,
    term: Rc<Term>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum AdminError {
    #[error("no admin API responds: {0}")]
    Unreachable(String),
    /// `kind` is the end of the problem's type, such as `match-taken`.
    #[error("{detail}")]
    Problem { status: u16, kind: String, detail: String },
}

impl AdminError {
    pub(crate) fn is(&self, wanted: &str) -> bool {
        matches!(self, Self::Problem { kind, .. } if kind == wanted)
    }

    /// Returns whether the same body would be refused again.
    pub(crate) fn is_about_body(&self) -> bool {
        matches!(self, Self::Problem { status: 400 | 413 | 422, .. })
            || ["signer", "match-taken", "domain-of-zone", "rejected", "not-managed", "key-revoked"]
                .iter()
                .any(|kind| self.is(kind))
    }
}

impl Admin {
    pub(crate) fn new(
        urls: Vec<Uri>,
        ca: Option<&Path>,
        server_name: Option<String>,
        token_file: PathBuf,
        term: Rc<Term>,
    ) -> anyhow::Result<Self> {
        for url in &urls {
            ensure!(
                matches!(url.scheme_str(), Some("http" | "https")),
                "--admin {url} must begin with https:// or http://"
            );
        }
        let read =
            |path: &Path| read_certificates(path).with_context(|| format!("cannot read {}", path.display()));
        read_text(&token_file, SMALL_FILE_BYTES_MAX)
            .with_context(|| format!("cannot read {}", token_file.display()))?;
        let tls = graticule_node_api::client_tls(ca.map(read).transpose()?.as_deref());
        let tls = tls.map_err(|error| anyhow!("cannot use --admin-ca: {error}"))?;
        let mut builder = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http();
        if let Some(name) = server_name {
            let name = name.try_into().context("--admin-name is no host name")?;
            builder = builder.with_server_name_resolver(FixedServerNameResolver::new(name));
        }
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_DURATION_MAX));
        let client = Client::builder(TokioExecutor::new()).build(builder.enable_http1().wrap_connector(tcp));
        Ok(Self { client, urls, preferred: Cell::new(0), lacks_majority: Cell::new(false), token_file, term })
    }

    /// Returns whether no call crosses a network in cleartext.
    pub(crate) fn is_confidential(&self) -> bool {
        self.urls.iter().all(|url| {
            let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
            url.scheme_str() == Some("https")
                || host == "localhost"
                || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
        })
    }

    /// Returns whether a node lacks its tenants, or a change has found no majority since the last call.
    pub(crate) async fn suspects_lost_volumes(&self) -> bool {
        self.lacks_majority.take() || self.have_tenants().await.contains(&Some(false))
    }

    /// Prefers a node that has the fleet's tenants. Fails if nodes respond, but would all list none for want of a history.
    pub(crate) async fn prefer_node_with_tenants(&self) -> Result<(), AdminError> {
        let answers = self.have_tenants().await;
        if let Some(index) = answers.iter().position(|has_tenants| *has_tenants == Some(true)) {
            self.preferred.set(index);
        } else if answers.contains(&Some(false)) {
            return Err(AdminError::Problem {
                status: 409,
                kind: "no-history".to_owned(),
                detail: NO_HISTORY.to_owned(),
            });
        }
        Ok(())
    }

    /// Returns the answer of each node; `None` if it gives none.
    async fn have_tenants(&self) -> Vec<Option<bool>> {
        let ask = |url: &Uri| {
            let request = Request::get(format!("{}/v1/ready", url.to_string().trim_end_matches('/')));
            async {
                let response =
                    timeout(CONNECT_DURATION_MAX, self.send(request.body(Full::default()).ok()?)).await;
                let ready: Ready = serde_json::from_slice(&response.ok()?.ok()?.1).ok()?;
                Some(ready.reasons.iter().all(|reason| reason != "tenants-missing"))
            }
        };
        join_all(self.urls.iter().map(ask)).await
    }

    /// Makes a call that can be repeated, at each node until one is able to respond.
    pub(crate) async fn call<T: DeserializeOwned>(&self, call: &TenantCall<T>) -> Result<T, AdminError> {
        let first = self.preferred.get();
        let mut problem = None;
        let mut silences = Vec::new();
        for index in (first..self.urls.len()).chain(0..first) {
            let url = &self.urls[index];
            match self.exchange(url, call).await {
                Ok((status, body)) => match call.read(status, &body) {
                    Ok(response) => {
                        self.preferred.set(index);
                        return Ok(response);
                    }
                    Err(error) => {
                        let details = serde_json::from_slice::<TenantProblem>(&body).ok();
                        let kind = details.as_ref().and_then(|one| one.problem.r#type.rsplit(':').next());
                        let kind = kind.unwrap_or_default().to_owned();
                        let is_about_node = status >= 500
                            || matches!(status, 200..300 | 401 | 429)
                            || ["no-history", "no-signing-key"].contains(&kind.as_str());
                        self.lacks_majority.update(|lacks| lacks || kind == "no-majority");
                        let detail =
                            if kind == "no-history" { NO_HISTORY.to_owned() } else { error.to_string() };
                        let error = AdminError::Problem { status, kind, detail };
                        if !is_about_node {
                            self.preferred.set(index);
                            return Err(error);
                        }
                        problem = Some(error);
                    }
                },
                Err(error) => silences.push(format!("{url}: {error:#}")),
            }
        }
        Err(problem.unwrap_or_else(|| AdminError::Unreachable(silences.join("; "))))
    }

    async fn exchange<T: DeserializeOwned>(
        &self,
        url: &Uri,
        call: &TenantCall<T>,
    ) -> anyhow::Result<(u16, Bytes)> {
        // The file is read each time, because the kubelet replaces it.
        let token = read_text(&self.token_file, SMALL_FILE_BYTES_MAX).context("cannot read --token-file")?;
        let mut request = Request::builder()
            .method(call.method())
            .uri(format!("{}{}", url.to_string().trim_end_matches('/'), call.path()))
            .header(header::AUTHORIZATION, format!("Bearer {}", token.trim()))
            .header(header::CONTENT_TYPE, "application/json");
        if let Some((name, value)) = call.condition() {
            request = request.header(name, value);
        }
        let request = request.body(Full::new(Bytes::copy_from_slice(call.body())))?;
        let is_change = call.method() != Method::GET;
        let duration_max = if is_change { CHANGE_DURATION_MAX } else { READ_DURATION_MAX };
        let mut exchange = Box::pin(self.send(request));
        // The term is checked at every step, because the process can be frozen while it connects.
        let fenced = poll_fn(|context| {
            if is_change && !self.term.is_leading() {
                return Poll::Ready(Err(anyhow!("this replica no longer leads")));
            }
            exchange.as_mut().poll(context)
        });
        timeout(duration_max, fenced).await.context("timed out")?
    }

    async fn send(&self, request: Request<Full<Bytes>>) -> anyhow::Result<(u16, Bytes)> {
        let (head, body) = self.client.request(request).await?.into_parts();
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await.map_err(|error| anyhow!(error))?;
        Ok((head.status.as_u16(), body.to_bytes()))
    }
}

const NO_HISTORY: &str =
    "the nodes have no history yet; if they have lost their volumes, see the Events of their StatefulSet";
const CONNECT_DURATION_MAX: Duration = Duration::from_secs(2);
const READ_DURATION_MAX: Duration = Duration::from_secs(10);
/// A node takes up to 30 s to publish, and waits up to 20 s for the others.
const CHANGE_DURATION_MAX: Duration = Duration::from_secs(55);
const RESPONSE_BYTES_MAX: usize = 128 << 20;

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use graticule_node_api::tenants::TenantRoute;
    use serde_json::{Value, json};

    use super::*;
    use crate::term::LEASE_DURATION;
    use crate::testing::{calls_of, leading_term};

    #[tokio::test]
    async fn leader_that_thaws_after_its_term_only_reads() {
        let (term, clock) = leading_term();
        let calls = calls_of(term, vec![json!({})], async |admin| {
            clock.advance(LEASE_DURATION);
            for route in [
                TenantRoute::PutTenant,
                TenantRoute::PatchTenant,
                TenantRoute::DeleteTenant,
                TenantRoute::PutCertificate,
                TenantRoute::DeleteCertificate,
            ] {
                admin.call(&TenantCall::<Value>::new(route, &["a"])).await.unwrap_err();
            }
            admin.call(&TenantCall::<Value>::new(TenantRoute::GetTenant, &["a"])).await.unwrap();
        });
        assert_eq!(calls.await, ["GET /v1/tenants/a -"]);
    }

    #[tokio::test]
    async fn leader_that_is_frozen_while_it_connects_sends_no_change() {
        let (term, clock) = leading_term();
        let calls = calls_of(term, vec![json!({})], async |admin| {
            let call = TenantCall::<Value>::new(TenantRoute::PutTenant, &["a"]).expecting(None);
            let mut creation = Box::pin(admin.call(&call));
            assert!(creation.as_mut().now_or_never().is_none());
            clock.advance(LEASE_DURATION);
            creation.await.unwrap_err();
        });
        assert_eq!(calls.await, Vec::<String>::new());
    }
}
