//! A simulated collector of telemetry, which keeps the spans and log records that it receives by OTLP in JSON.

use std::cell::RefCell;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use serde_json::Value;

use super::http_server::{accept, serve};
use crate::plan::{COLLECTOR, FleetPlan};
use crate::{Process, Simulation};

/// A running collector. Dropping it stops it.
#[derive(Debug)]
pub(super) struct Collector {
    received: Rc<RefCell<Vec<ExportedRecord>>>,
    _process: Process,
}

/// A span or log record as the collector has received it.
#[derive(Debug)]
pub(crate) struct ExportedRecord {
    pub(crate) node: String,
    /// `span` or `log record`.
    pub(crate) kind: &'static str,
    pub(crate) tenant: Option<String>,
    pub(crate) trace_id: Option<String>,
    /// All of it, in JSON.
    pub(crate) text: String,
}

impl Collector {
    /// Starts the collector of a plan that has one.
    pub(super) fn start(simulation: &Simulation, plan: &FleetPlan) -> io::Result<Option<Self>> {
        let Some((collector, region)) = plan.collector.as_ref().zip(plan.collector_region()) else {
            return Ok(None);
        };
        let host = simulation.host("collector.example", region.coordinates, &[COLLECTOR.ip()])?;
        let listener =
            host.world().net.listen(SocketAddr::from((Ipv4Addr::UNSPECIFIED, COLLECTOR.port())), false)?;
        let latency = collector.latency;
        let received = Rc::<RefCell<Vec<_>>>::default();
        let kept = Rc::clone(&received);
        let process = Process::spawn(host.name(), async move {
            accept("collector connection", &*listener, |connection| {
                let kept = Rc::clone(&kept);
                async move { serve(connection.stream, |request| respond(request, &kept, latency)).await }
            })
            .await;
        });
        Ok(Some(Self { received, _process: process }))
    }

    pub(super) fn take(&self) -> Vec<ExportedRecord> {
        self.received.take()
    }
}

async fn respond(
    request: Request<Incoming>,
    received: &RefCell<Vec<ExportedRecord>>,
    latency: Duration,
) -> io::Result<Response<Full<Bytes>>> {
    let body = request.into_body().collect().await.map_err(io::Error::other)?.to_bytes();
    received.borrow_mut().extend(records(&serde_json::from_slice(&body)?));
    tokio::time::sleep(latency).await;
    Ok(Response::new("{}".into()))
}

fn records(request: &Value) -> Vec<ExportedRecord> {
    let mut found = Vec::new();
    for (kind, resources, scopes, records) in [
        ("span", "resourceSpans", "scopeSpans", "spans"),
        ("log record", "resourceLogs", "scopeLogs", "logRecords"),
    ] {
        for resource in items(&request[resources]) {
            let node = attribute(&resource["resource"], "service.instance.id").unwrap_or_default();
            let all = items(&resource[scopes]).flat_map(|scope| items(&scope[records]));
            found.extend(all.map(|record| ExportedRecord {
                node: node.clone(),
                kind,
                tenant: attribute(record, "graticule.tenant"),
                trace_id: record["traceId"].as_str().filter(|id| !id.is_empty()).map(str::to_owned),
                text: record.to_string(),
            }));
        }
    }
    found
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn attribute(owner: &Value, key: &str) -> Option<String> {
    let found = items(&owner["attributes"]).find(|attribute| attribute["key"] == key)?;
    found["value"]["stringValue"].as_str().map(str::to_owned)
}
