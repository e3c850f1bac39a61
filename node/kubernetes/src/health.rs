//! The probes and metrics of the controller.

use std::fmt::Write;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::routing::get;
use http::StatusCode;
use tokio::net::TcpListener;

#[derive(Debug, Default)]
pub(crate) struct Health {
    pub(crate) ready: Number,
    pub(crate) leading: Number,
    pub(crate) tenants: Number,
    pub(crate) failing_tenants: Number,
    pub(crate) other_tenants: Number,
    /// Changes with `fleet.toml` and the plans. It is no metric.
    pub(crate) shared_version: Number,
    pub(crate) admin_failures: Number,
    pub(crate) status_writes: Number,
    pub(crate) status_failures: Number,
}

#[derive(Debug, Default)]
pub(crate) struct Number(AtomicUsize);

impl Number {
    pub(crate) fn set(&self, value: usize) {
        self.0.store(value, Ordering::Relaxed);
    }

    pub(crate) fn increment(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

impl Health {
    pub(crate) async fn until_ready(&self) {
        while self.ready.get() == 0 {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    fn metrics(&self) -> String {
        let if_leading = |number: &Number| number.get() * self.leading.get();
        let metrics = [
            ("leader", "Whether this replica leads.", self.leading.get()),
            ("tenants", "Hosts that the resources ask for.", if_leading(&self.tenants)),
            (
                "failing_tenants",
                "Hosts that are not served as the resources ask.",
                if_leading(&self.failing_tenants),
            ),
            (
                "other_tenants",
                "Tenants that this controller could not publish again.",
                if_leading(&self.other_tenants),
            ),
            (
                "admin_failures_total",
                "Failed attempts to list, publish or remove tenants.",
                self.admin_failures.get(),
            ),
            ("status_writes_total", "Attempts to write a status.", self.status_writes.get()),
            (
                "status_failures_total",
                "Failed attempts to write a status or an Event.",
                self.status_failures.get(),
            ),
        ];
        metrics.into_iter().fold(String::new(), |mut text, (name, help, value)| {
            let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
            let name = format!("graticule_controller_{name}");
            let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}");
            text
        })
    }
}

pub(crate) async fn serve(listener: TcpListener, health: Arc<Health>) -> io::Result<()> {
    let ready = |State(health): State<Arc<Health>>| async move {
        match health.ready.get() {
            0 => (StatusCode::SERVICE_UNAVAILABLE, "not all resources are listed yet\n"),
            _ => (StatusCode::OK, "ready\n"),
        }
    };
    let router = Router::new()
        .route("/healthz", get(|| async { "alive\n" }))
        .route("/readyz", get(ready))
        .route("/metrics", get(|State(health): State<Arc<Health>>| async move { health.metrics() }));
    axum::serve(listener, router.with_state(health)).await
}
