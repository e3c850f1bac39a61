//! The command `run`: its options, and the loop that follows the cluster.

use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use futures_util::future::{OptionFuture, join_all};
use graticule_cli_common::terminal::printable;
use graticule_controller_core::model::{Kind, Name};
use graticule_controller_core::{
    Addresses, CONTROLLER_NAME, ListenerName, NginxConfig, PoolDefaults, Settings, withdrawals,
};
use graticule_node_reader::value_readers::parse_duration;
use graticule_node_runtime::world::World;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, watch};

use crate::admin::Admin;
use crate::cluster::Cluster;
use crate::election::Election;
use crate::health::{self, Health};
use crate::leader::{Environment, Leader};
use crate::publish::Publisher;
use crate::repair_job;
use crate::term::Term;
use crate::watch::{Update, follow};

#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent flags")]
pub(crate) struct Options {
    /// The admin APIs of this region's nodes, which are tried in turn
    #[arg(
        long,
        required = true,
        value_name = "URL",
        value_delimiter = ',',
        env = "GRATICULE_CONTROLLER_ADMIN"
    )]
    admin: Vec<http::Uri>,
    /// The CA of the admin APIs' certificates
    #[arg(long, value_name = "FILE", env = "GRATICULE_CONTROLLER_ADMIN_CA")]
    admin_ca: Option<PathBuf>,
    /// The name in those certificates, if it is not the host of the URL
    #[arg(long, value_name = "NAME", env = "GRATICULE_CONTROLLER_ADMIN_NAME")]
    admin_name: Option<String>,
    /// A token with the role `tenants`, and an owner that no other cluster has
    #[arg(long, value_name = "FILE", env = "GRATICULE_CONTROLLER_TOKEN_FILE")]
    token_file: PathBuf,
    /// The region of this cluster's nodes
    #[arg(long, value_name = "NAME", env = "GRATICULE_CONTROLLER_REGION")]
    region: String,
    /// The plan of namespaces that name none
    #[arg(long, value_name = "NAME", default_value = "default", env = "GRATICULE_CONTROLLER_DEFAULT_PLAN")]
    default_plan: String,
    /// The name by which classes select this controller
    #[arg(long, value_name = "NAME", default_value = CONTROLLER_NAME, env = "GRATICULE_CONTROLLER_CONTROLLER_NAME")]
    controller_name: String,
    /// How long a host stays with its namespace after its last rule, and keeps its certificate without a Secret
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = duration, env = "GRATICULE_CONTROLLER_HOST_RETENTION")]
    host_retention: Duration,
    /// Apply rules without a host to all hosts with the same plan, and not only to unknown ones
    #[arg(long, env = "GRATICULE_CONTROLLER_ALLOW_ANY_HOST")]
    allow_any_host: bool,
    /// Accept Services that are only a name in DNS, which can point anywhere
    #[arg(long, env = "GRATICULE_CONTROLLER_ALLOW_EXTERNAL_NAMES")]
    allow_external_names: bool,
    /// Give Ingresses the defaults of ingress-nginx, optionally with the `data` of its config map
    #[arg(long, value_name = "JSON", num_args = 0..=1, require_equals = true, default_missing_value = "{}", env = "GRATICULE_CONTROLLER_NGINX_DEFAULTS")]
    nginx_defaults: Option<NginxConfig>,
    /// Settings for all pools whose Ingress or route does not set them
    #[arg(long, value_name = "JSON", env = "GRATICULE_CONTROLLER_POOL_DEFAULTS")]
    pool_defaults: Option<PoolDefaults>,
    /// Name the namespace, the Ingress or route, and the Service in the metrics and access logs of the nodes
    #[arg(long, env = "GRATICULE_CONTROLLER_REQUEST_LABELS")]
    request_labels: bool,
    /// The Service whose addresses are written to statuses
    #[arg(long, value_name = "NAMESPACE/NAME", value_parser = resource_name, env = "GRATICULE_CONTROLLER_PUBLISH_SERVICE")]
    publish_service: Option<Name>,
    /// Addresses or names to write to statuses instead
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',', env = "GRATICULE_CONTROLLER_PUBLISH_ADDRESS")]
    publish_address: Vec<String>,
    /// A named listener of the nodes, with its Service as NAMESPACE/NAME, or with addresses separated by commas
    #[arg(long = "listener", value_name = "NAME=WHERE", value_parser = named_listener, value_delimiter = ' ', env = "GRATICULE_CONTROLLER_LISTENER")]
    listeners: Vec<(ListenerName, Addresses)>,
    /// The port on which clients reach the nodes with HTTP
    #[arg(long, value_name = "PORT", default_value_t = 80, env = "GRATICULE_CONTROLLER_HTTP_PORT")]
    http_port: u16,
    /// The port on which clients reach the nodes with TLS
    #[arg(long, value_name = "PORT", default_value_t = 443, env = "GRATICULE_CONTROLLER_HTTPS_PORT")]
    https_port: u16,
    /// The Lease with which replicas elect their leader, in their own namespace
    #[arg(
        long,
        value_name = "NAME",
        default_value = "graticule-controller",
        env = "GRATICULE_CONTROLLER_LEASE"
    )]
    lease: String,
    /// The chart's `CronJob` that repairs the loss of volumes, in the same namespace
    #[arg(long, value_name = "NAME", env = "GRATICULE_CONTROLLER_REPAIR_JOB")]
    repair_job: Option<String>,
    /// The name of this replica [default: the host name]
    #[arg(long, value_name = "NAME", env = "GRATICULE_CONTROLLER_IDENTITY")]
    identity: Option<String>,
    /// The address for /healthz, /readyz and /metrics
    #[arg(long, value_name = "ADDRESS", default_value = "0.0.0.0:9902", env = "GRATICULE_CONTROLLER_LISTEN")]
    listen: SocketAddr,
    /// Change nothing, but list the published paths that would no longer be served, and exit with 1 if there are any
    #[arg(long)]
    dry_run: bool,
}

pub(crate) async fn run(options: Options) -> anyhow::Result<ExitCode> {
    let term = Rc::new(Term::new(World::system().clock));
    let admin = Admin::new(
        options.admin,
        options.admin_ca.as_deref(),
        options.admin_name,
        options.token_file,
        Rc::clone(&term),
    )?;
    let client = kube::Client::try_default().await.context("cannot find the cluster; set KUBECONFIG")?;
    let identity = options.identity.or_else(|| std::env::var("HOSTNAME").ok());
    let identity = identity.unwrap_or_else(|| format!("process-{}", std::process::id()));
    let election = Election::new(client.clone(), options.lease, identity);
    let environment = Environment {
        settings: Settings {
            controller_name: options.controller_name,
            region: options.region,
            default_plan: options.default_plan,
            host_retention: options.host_retention,
            allow_any_host: options.allow_any_host,
            allow_external_names: options.allow_external_names,
            nginx_defaults: options.nginx_defaults,
            pool_defaults: options.pool_defaults.unwrap_or_default(),
            request_labels: options.request_labels,
            http_port: options.http_port,
            https_port: options.https_port,
            addresses: match options.publish_service {
                Some(service) if options.publish_address.is_empty() => Addresses::OfService(service),
                _ => Addresses::Fixed(options.publish_address),
            },
            listeners: options.listeners.into_iter().collect(),
            ..Settings::default()
        },
        admin,
        client,
        health: Arc::new(Health::default()),
    };
    let (leading_sender, leading) = watch::channel(false);
    if options.dry_run {
        return Box::pin(dry_run(&environment)).await;
    }
    let mut terminate = signal(SignalKind::terminate())?;
    let listener = TcpListener::bind(options.listen).await;
    let listener = listener.with_context(|| format!("cannot listen on {}", options.listen))?;
    let probes = health::serve(listener, Arc::clone(&environment.health));
    let working = Box::pin(async {
        let campaign = async {
            // A replica that cannot list the resources must not keep another from leading.
            environment.health.until_ready().await;
            election.campaign(&term, leading_sender).await;
        };
        let repairs = options.repair_job.as_deref().map(|name| repair_job::watch(&environment, name));
        tokio::select! {
            () = Box::pin(campaign) => Ok(()),
            result = Box::pin(control(&environment, leading)) => result,
            Some(()) = Box::pin(OptionFuture::from(repairs)) => Ok(()),
        }
    });
    let result = tokio::select! {
        result = working => result,
        result = probes => result.map_err(Into::into),
        _ = terminate.recv() => Ok(()),
        _ = tokio::signal::ctrl_c() => Ok(()),
    };
    election.resign().await;
    result.map(|()| ExitCode::SUCCESS)
}

/// Prints what this controller would take away from the one that has published the tenants.
async fn dry_run(environment: &Environment) -> anyhow::Result<ExitCode> {
    let Environment { settings, admin, client, .. } = environment;
    let cluster = with_cluster(client, async |cluster, _| cluster).await.context("the watches have ended")?;
    let publisher = Publisher { admin, controller_name: &settings.controller_name };
    let documents = publisher.documents().await.context("cannot list the published tenants")?;
    let lines = withdrawals(&cluster.resources, settings, &documents);
    for line in &lines {
        // Resources must not control the terminal.
        writeln!(io::stdout(), "{}", printable(line))?;
    }
    Ok(ExitCode::from(u8::from(!lines.is_empty())))
}

/// Acts on the resources while this replica leads.
///
/// It lists them anew whenever it takes over. Watches can lag or fail, so a copy from before might undo what the previous
/// leader has published, such as the removal of a user from a Secret. If it cannot list them, it fails, so that another
/// replica gets the Lease.
async fn control(environment: &Environment, mut leading: watch::Receiver<bool>) -> anyhow::Result<()> {
    let Environment { client, health, .. } = environment;
    with_cluster(client, async |_, _| health.ready.set(1)).await;
    while leading.wait_for(|is_leading| *is_leading).await.is_ok() {
        let work = with_cluster(client, async |cluster, updates| lead(environment, cluster, updates).await);
        while_leading(health, &mut leading, Box::pin(work)).await?;
    }
    Ok(())
}

/// Runs `work` until this replica no longer leads. Fails if `work` has not begun to lead in time.
async fn while_leading(
    health: &Health,
    leading: &mut watch::Receiver<bool>,
    work: impl Future,
) -> anyhow::Result<()> {
    let late = async {
        tokio::time::sleep(TAKEOVER_TIME_MAX).await;
        health.leading.get() == 0
    };
    tokio::select! {
        biased;
        _ = leading.wait_for(|is_leading| !is_leading) => {}
        _ = work => {}
        true = late => bail!(
            "cannot list all resources within {TAKEOVER_TIME_MAX:?} of taking over; earlier warnings name their kind"
        ),
    }
    health.leading.set(0);
    Ok(())
}

async fn lead(environment: &Environment, mut cluster: Cluster, mut updates: mpsc::Receiver<Update>) {
    environment.health.leading.set(1);
    let mut leader = Leader::begin(environment, &mut cluster, &mut updates).await;
    loop {
        leader.step(&mut cluster, &mut updates).await;
    }
}

/// Lists all resources, and runs `work` with them and their later changes. Returns `None` if the watches end first.
async fn with_cluster<T>(
    client: &kube::Client,
    work: impl AsyncFnOnce(Cluster, mpsc::Receiver<Update>) -> T,
) -> Option<T> {
    let (sender, mut updates) = mpsc::channel(UPDATES_MAX);
    let watches = join_all(Kind::all().map(|kind| follow(client.clone(), kind, sender.clone())));
    let working = Box::pin(async move {
        let mut cluster = Cluster::default();
        while !cluster.is_complete() {
            cluster.apply(updates.recv().await?);
        }
        Some(work(cluster, updates).await)
    });
    tokio::select! {
        _ = watches => None,
        result = working => result,
    }
}

fn duration(text: &str) -> Result<Duration, &'static str> {
    parse_duration(text).ok_or("expected a duration such as 90s or 10m")
}

pub(crate) fn resource_name(text: &str) -> Result<Name, &'static str> {
    text.split_once('/').map(|(namespace, name)| Name::new(namespace, name)).ok_or("expected NAMESPACE/NAME")
}

fn named_listener(text: &str) -> anyhow::Result<(ListenerName, Addresses)> {
    let parts = text.split_once('=').filter(|(_, place)| !place.split([',', '/']).any(str::is_empty));
    let (name, place) = parts.context("expected NAME=NAMESPACE/SERVICE or NAME=ADDRESS")?;
    let addresses = match place.split_once('/') {
        Some((namespace, service)) => Addresses::OfService(Name::new(namespace, service)),
        None => Addresses::Fixed(place.split(',').map(str::to_owned).collect()),
    };
    Ok((name.parse()?, addresses))
}

const TAKEOVER_TIME_MAX: Duration = Duration::from_mins(2);
const UPDATES_MAX: usize = 1_024;

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::time::{sleep, timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn leader_without_a_list_exits_after_two_minutes() {
        let health = Health::default();
        let (_sender, mut leading) = watch::channel(true);
        let mut running = Box::pin(while_leading(&health, &mut leading, pending::<()>()));
        assert!(timeout(Duration::from_secs(119), &mut running).await.is_err());
        let error = timeout(Duration::from_secs(2), running).await.unwrap().unwrap_err();
        assert!(error.to_string().contains("cannot list all resources"), "{error}");
    }

    #[tokio::test(start_paused = true)]
    async fn leader_with_a_list_works_until_it_is_deposed() {
        let health = Health::default();
        let (sender, mut leading) = watch::channel(true);
        let work = async {
            health.leading.set(1);
            sleep(TAKEOVER_TIME_MAX * 2).await;
            sender.send_replace(false);
            pending::<()>().await;
        };
        while_leading(&health, &mut leading, work).await.unwrap();
        assert_eq!(health.leading.get(), 0);
    }
}
