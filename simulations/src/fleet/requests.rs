//! Requests to the nodes of a simulated fleet, from clients and to the admin API.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use graticule_geo::Country;
use graticule_node_api as api;
use http::{Request, header};
use http_body_util::Full;

use super::{Answer, Fleet, absent, client};
use crate::plan::{ADMIN_PORT, HTTP_PORT};

impl Fleet {
    /// Sends a request from a client in the region of `edge` to that node, over a new connection.
    ///
    /// Fails if there is no connection, or no complete response within 30 s.
    pub async fn send(&self, edge: &str, request: Request<Full<Bytes>>) -> io::Result<Answer> {
        self.send_within(edge, request, client::ANSWER_TIME_MAX).await
    }

    /// Like [`Fleet::send`], from a client that gives up after `time_max`.
    pub async fn send_within(
        &self,
        edge: &str,
        request: Request<Full<Bytes>>,
        time_max: Duration,
    ) -> io::Result<Answer> {
        let machine = self.machine(edge)?;
        let client = self.client(machine.region())?;
        let to = machine.host().addresses().first().ok_or_else(|| absent("address of", edge))?;
        client::ask_within(&client.world(), SocketAddr::new(*to, HTTP_PORT), request, time_max).await
    }

    /// Like [`Fleet::send`], from an address in `country`.
    pub async fn send_from(
        &self,
        country: Country,
        edge: &str,
        request: Request<Full<Bytes>>,
    ) -> io::Result<Answer> {
        let machine = self.machine(edge)?;
        let client = self.client_in_country(machine.region(), Some(country), 0)?;
        let to = machine.host().addresses().first().ok_or_else(|| absent("address of", edge))?;
        client::ask(&client.world(), SocketAddr::new(*to, HTTP_PORT), request).await
    }

    /// Purges the caches of the fleet through the admin API of `node`.
    pub async fn purge(&self, node: &str, purge: &api::NewPurge) -> io::Result<api::Purged> {
        let call = api::client::purge(purge);
        let request =
            Request::post(call.path()).header(header::HOST, "localhost").body(call.body().to_vec().into());
        read(&self.ask_admin(node, request.map_err(io::Error::other)?).await?)
    }

    /// Sends a GET request for `path` on `host`, like [`Fleet::send`].
    pub async fn get(&self, edge: &str, host: &str, path: &str) -> io::Result<Answer> {
        self.send(edge, get(host, path)?).await
    }

    /// Sends a GET request to the admin API of `node`, from the same machine.
    pub async fn admin(&self, node: &str, path: &str) -> io::Result<Answer> {
        self.ask_admin(node, get("localhost", path)?).await
    }

    /// Sends a request to the admin API of `node`, from the same machine.
    pub(crate) async fn ask_admin(&self, node: &str, request: Request<Full<Bytes>>) -> io::Result<Answer> {
        let to = SocketAddr::from((Ipv4Addr::LOCALHOST, ADMIN_PORT));
        client::ask(&self.machine(node)?.host().world(), to, request).await
    }

    /// Returns how `edge` would route a request of a tenant, from its admin API.
    pub async fn why(&self, edge: &str, tenant: &str) -> io::Result<api::Why> {
        read(&self.admin(edge, &format!("/v1/why?tenant={tenant}")).await?)
    }

    /// Returns the nodes that `node` knows, from its admin API.
    pub async fn view(&self, node: &str) -> io::Result<Vec<api::Node>> {
        read(&self.admin(node, "/v1/nodes").await?)
    }
}

pub(super) fn get(host: &str, path: &str) -> io::Result<Request<Full<Bytes>>> {
    Request::get(path).header(header::HOST, host).body(Full::default()).map_err(io::Error::other)
}

fn read<T: for<'de> serde::Deserialize<'de>>(answer: &Answer) -> io::Result<T> {
    serde_json::from_slice(&answer.body)
        .map_err(|error| io::Error::other(format!("{error} in {}: {}", answer.status, answer.text())))
}
