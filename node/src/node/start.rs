//! Starts a node. All files are read and all sockets are bound before any task runs, so that errors
//! prevent the start.

use std::sync::Arc;

use graticule_node_core::config::{NodeConfig, OtlpConfig};
use graticule_node_core::metrics::ConsumerSeries;
use tokio::sync::{mpsc, watch};

use super::control::{self, Control, ControlSetup};
use super::resources::Resources;
use super::{Addresses, GossipCodec, Node, StartError, Threads, shutdown};
use crate::gateway::Recorders;
use crate::node_state::{DrainControl, Phase, Span, SpanSender};
use crate::task;
use crate::telemetry::AccessLog;
use crate::tunnel::EndpointGuard;
use crate::usage::{Origin, UsageLog};
use crate::world::World;

mod workers;

pub(super) async fn start(
    world: World,
    config: NodeConfig,
    threads: Threads,
    codec: GossipCodec,
) -> Result<Node, StartError> {
    let resources = Resources::open(world, config, threads).await?;
    let (config, shared) = (Arc::clone(&resources.config), Arc::clone(&resources.shared));
    let access_log = open_access_log(&resources)?;
    let usage = start_accounting(&resources)?;
    let (traces, spans) = config.otlp.as_ref().map(span_sender).unzip();
    let recorders =
        || Recorders { access_log: access_log.as_ref().map(AccessLog::buffer), traces: traces.clone() };
    let (phase, phases) = watch::channel(Phase::Serving);
    shared.joining.send_replace(!config.mesh.seeds.is_empty());
    let workers = workers::start(&resources, recorders, phases).await?;

    let drain_control = Arc::new(DrainControl::new(&resources.world, Arc::clone(&shared), config.drain));
    let (reload, reloads) = mpsc::channel(RELOADS_MAX);
    let (reload_databases, reloads_of_databases) = mpsc::channel(RELOADS_MAX);
    let parting = Some(EndpointGuard::new(resources.endpoint.clone()));
    let (http, https) = workers.clients;
    let addresses = Addresses { http, https, mesh: config.mesh.listen, admin: resources.admin.1 };
    let setup = ControlSetup {
        resources,
        addresses,
        drain_control: Arc::clone(&drain_control),
        reload: reload.clone(),
        reloads: [reloads, reloads_of_databases],
        access_log: access_log.as_ref().map(AccessLog::counts),
        spans: traces.map(|traces| Arc::clone(traces.counts())).zip(spans),
        usage: usage.clone(),
    };
    let Control { tasks: mut control, view, history } = control::start(setup, codec.open().await?).await?;
    let (ending, ended) = watch::channel(None);
    let leaving = shutdown::run(Arc::clone(&drain_control), Arc::clone(&shared), phase.clone(), ending);
    let joining = shutdown::join(Arc::clone(&shared), history);
    control.extend([task::spawn("leaving", leaving), task::spawn("joining", joining)]);
    control.extend(usage.clone().map(|usage| task::spawn("usage", usage.run())));
    Ok(Node {
        addresses,
        shared,
        drain_control,
        view,
        ended,
        reload: [reload, reload_databases],
        phase,
        parting,
        control,
        workers: workers.running,
        access_log,
        usage,
    })
}

fn open_access_log(resources: &Resources) -> Result<Option<AccessLog>, StartError> {
    let Some(path) = &resources.config.access_log else { return Ok(None) };
    let log = AccessLog::start(&resources.world, path.clone(), resources.threads);
    log.map(Some).map_err(|error| StartError::AccessLog(path.clone(), error))
}

/// Prepares the metrics of consumers, and the usage records if they are enabled.
fn start_accounting(resources: &Resources) -> Result<Option<UsageLog>, StartError> {
    let Resources { world, config, shared, identity, threads, .. } = resources;
    *shared.accounting.consumers() = ConsumerSeries::new(config.metrics.consumers_max as usize);
    let Some(settings) = config.usage else { return Ok(None) };
    let origin = Origin { node: config.name.to_string(), region: identity.own().region.to_string() };
    let log = UsageLog::new(world, &config.data, settings, origin, *threads);
    let log = log.map_err(|error| StartError::Thread(error.to_string()))?;
    shared.accounting.usage.get_or_init(|| Arc::clone(log.queue()));
    Ok(Some(log))
}

fn span_sender(otlp: &OtlpConfig) -> (SpanSender, mpsc::Receiver<Span>) {
    SpanSender::new(otlp.traces_share, otlp.spans_per_second_max)
}

/// Maximum number of pending requests to reload files.
const RELOADS_MAX: usize = 1;

#[cfg(test)]
mod tests;
