//! Fills the demo's portal as its users would: with applications, requests for access, keys and calls.

use std::io;
use std::net::SocketAddr;

use futures_util::future::{try_join, try_join_all};
use http::{HeaderName, header};

use super::visitor::Visitor;
use super::{ADMIN, API_HOST, DEVELOPER, Home, OTHER_DEVELOPER, Person, sign_up};
use crate::client::get;

/// An application, with the scope that it has been granted.
#[derive(Debug)]
struct Application {
    owner: Person,
    name: &'static str,
    description: &'static str,
    scope: &'static str,
    reason: &'static str,
    /// Another scope and the reason for it, which wait for an admin.
    open_request: Option<(&'static str, &'static str)>,
    /// Each path, and how often every node gets a request for it.
    calls: &'static [(&'static str, usize)],
}

/// Creates the tenant and its applications at `home`, and lets them call all `edges`.
pub(super) async fn fill(home: Home, edges: &[SocketAddr]) -> io::Result<()> {
    sign_up(home.admin).await?;
    let admin = Visitor::sign_in(home, ADMIN).await?;
    let applications = APPLICATIONS.iter().map(|application| add(application, &admin, home, edges));
    try_join_all(applications).await.map(drop)
}

async fn add(application: &Application, admin: &Visitor, home: Home, edges: &[SocketAddr]) -> io::Result<()> {
    let Application { owner, name, description, scope, reason, open_request, calls } = application;
    let developer = Visitor::sign_in(home, *owner).await?;
    let team = owner.teams.first().copied().unwrap_or_default();
    let path = developer.create_application(team, name, description).await?;
    let getting_access = async {
        developer.request_access(&path, scope, reason).await?;
        admin.approve(&path, scope).await
    };
    let ((), key) = try_join(getting_access, developer.issue_key(&path, "production")).await?;
    if let Some((scope, reason)) = open_request {
        developer.request_access(&path, scope, reason).await?;
    }
    let paths = calls.iter().flat_map(|(path, count)| std::iter::repeat_n(*path, *count));
    for path in paths {
        try_join_all(edges.iter().map(|edge| call(*edge, path, &key))).await?;
    }
    Ok(())
}

/// Some of the calls are meant to be refused, so any response will do.
async fn call(edge: SocketAddr, path: &str, key: &str) -> io::Result<()> {
    let headers = [(header::HOST, API_HOST), (HeaderName::from_static("x-api-key"), key)];
    get(&edge.to_string(), path, &headers).await.map(drop).map_err(io::Error::other)
}

static APPLICATIONS: [Application; 2] = [
    Application {
        owner: DEVELOPER,
        name: "Web shop",
        description: "Shows customers their orders.",
        scope: "orders",
        reason: "The account page lists the latest orders.",
        open_request: Some(("stock", "The product page should say what is in stock.")),
        calls: &[("/shop/orders", 4), ("/shop/orders?limit=many", 1), ("/shop/orders?limit=10", 2)],
    },
    Application {
        owner: OTHER_DEVELOPER,
        name: "Scanner",
        description: "Runs on the handheld scanners of the warehouse.",
        scope: "stock",
        reason: "Staff look up an article by its label.",
        open_request: None,
        calls: &[("/stock/articles", 2), ("/stock/articles/sofa", 1), ("/stock/articles/lamp", 3)],
    },
];
