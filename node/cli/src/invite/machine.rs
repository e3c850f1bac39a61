//! Invites a machine with the fleet's directory of secrets, which the first invitation creates.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use graticule_cli_common::input::{SMALL_FILE_BYTES_MAX, read_text};
use graticule_geo::Country;
use graticule_gossip_core::{NodeName, RegionName};
use graticule_node_api::Node;
use graticule_node_api::history::{NewHistory, SignedDocument};
use graticule_node_policy::document::{load, starter};
use graticule_node_reader::source::Source;
use graticule_node_runtime::world::World;
use graticule_node_tls::identity::IdentityError;
use graticule_node_tls::identity::ca::{self, Authority};

use super::context::OperatorContext;
use super::documents::{self, NewRegion, PLAN, document_path};
use super::running_fleet::RunningFleet;
use super::secrets::{OPERATOR_TOKEN, ROOT_KEY, SIGNUP_KEY, Secrets, Shared, VIEWER_TOKEN};
use crate::client::block_on;
use crate::init::check_admission;
use crate::invitation::{ADMIN_CERTIFICATES, ADMIN_PORT, Invitation, Machine, SEEDS_MAX};
use crate::new_files::replace_secret_file;
use crate::output::print_error;
use crate::signing::DocumentSigner;
use crate::{Failure, display_path, mesh_address, serve};

#[derive(Debug, clap::Args)]
#[group(conflicts_with = "ca")]
pub(super) struct MachineOptions {
    /// IP address at which other nodes and your commands reach the machine, or its private one if it can only dial out
    #[arg(long, required_unless_present = "ca", value_name = "ADDRESS[:PORT]", value_parser = mesh_address::parse)]
    address: Option<SocketAddr>,
    /// Country of a new region, such as DE; not needed for the regions of AWS, Azure, Google Cloud and Hetzner
    #[arg(long, value_name = "CODE")]
    country: Option<Country>,
    /// Your app in a region that has no backends yet, as HOST:PORT or URL; can be repeated
    #[arg(long, value_name = "ADDRESS")]
    backend: Vec<String>,
    /// Begin a fleet whose customers get the hosts ID.DOMAIN
    #[arg(long, requires = "email", value_parser = serve::domain)]
    domain: Option<String>,
    /// With --domain, your address for the certificate authority, whose terms you accept with it
    #[arg(long, requires = "domain", value_name = "ADDRESS")]
    email: Option<String>,
    /// Name of the fleet and of its context; by default the current context, or `fleet`
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
}

/// The node that is being invited.
struct Invitee<'a> {
    node: &'a NodeName,
    region: NewRegion<'a>,
    address: SocketAddr,
    secrets: Secrets,
    authority: Authority,
}

impl MachineOptions {
    /// Returns the text of the invitation, after preparing the fleet and the context for the node.
    pub(super) fn invite(&self, node: &NodeName, region: &RegionName) -> Result<String, Failure> {
        let address = self.address.filter(|address| !address.ip().is_unspecified());
        let address = address
            .ok_or_else(|| Failure::Failed("name the machine's own IP address with --address".to_owned()))?;
        let context = OperatorContext::open(self.context.as_deref())?;
        let secrets = self.secrets(&context, address)?;
        let shared = secrets.shared(region)?;
        self.check_email(&shared, &secrets)?;
        let authority = ca::load(&secrets.directory).map_err(|error| Failure::Failed(error.to_string()))?;
        let region = NewRegion { name: region, country: self.country, backends: &self.backend };
        let invitee = Invitee { node, region, address, secrets, authority };

        // After a failed `join`, the invitee itself may answer without being in the fleet.
        let mut addresses = context.addresses.clone();
        addresses.sort_by_key(|known| *known == admin_url(address));
        let (invitation, peers) =
            match (block_on(RunningFleet::find(addresses, &invitee.secrets))?, &self.domain) {
                (Ok(fleet), domain) => {
                    let peers = invitee.admit(&fleet, domain.as_deref())?;
                    (invitee.invitation(shared, &peers, None)?, peers)
                }
                (Err(_), Some(domain)) if context.addresses.len() <= 1 => {
                    let history = invitee.first_history(domain)?;
                    invitee.record_as_first()?;
                    (invitee.invitation(shared, &[], Some(history))?, Vec::new())
                }
                (Err(failure), _) => return Err(failure),
            };
        let text = invitation.encode()?;
        // The newest node comes first, because it is the least likely to be retired, unless it may be out of reach.
        let mut addresses: Vec<_> = [address].into_iter().chain(peers).collect();
        if is_private(address) && !addresses.iter().copied().all(is_private) {
            addresses.rotate_left(1);
        }
        context.save(addresses.into_iter().map(admin_url).collect())?;
        Ok(text)
    }

    /// Returns the directory of secrets, after creating it for a new fleet.
    fn secrets(&self, context: &OperatorContext, address: SocketAddr) -> Result<Secrets, Failure> {
        let secrets = Secrets { directory: context.directory() };
        if secrets.directory.exists() {
            return Ok(secrets);
        }
        let shown = display_path(&secrets.directory);
        let advice = match &self.email {
            Some(email) if context.addresses.is_empty() => {
                secrets.create(&context.name, email, address.is_ipv6())?;
                print_error(format_args!("created the fleet's secrets in {shown}; back up this directory"));
                return Ok(secrets);
            }
            Some(_) => "its context exists, so name the new fleet with --context NAME",
            None => "begin a fleet with --domain and --email, or name the authority of yours with --ca",
        };
        Err(Failure::Failed(format!("the fleet `{}` has no directory {shown}; {advice}", context.name)))
    }

    fn check_email(&self, shared: &Shared, secrets: &Secrets) -> Result<(), Failure> {
        let saved = shared.settings.get("acme").and_then(|acme| acme.get("email")?.as_str());
        if self.email.is_none() || self.email.as_deref() == saved {
            return Ok(());
        }
        Err(Failure::Failed(format!(
            "the fleet has another --email; change it in {}/shared/node.toml, or begin another fleet with --context NAME",
            display_path(&secrets.directory)
        )))
    }
}

impl Invitee<'_> {
    /// Lets a running fleet admit the node, and returns the mesh addresses of its other live nodes that can be dialled.
    fn admit(&self, fleet: &RunningFleet, domain: Option<&str>) -> Result<Vec<SocketAddr>, Failure> {
        let plan = fleet.published.text(&document_path(PLAN)?).unwrap_or_default();
        if domain.is_some_and(|domain| !plan.contains(&documents::customer_hosts(domain))) {
            return Err(Failure::Failed(format!(
                "the fleet has begun with another --domain; change {PLAN} with `graticule apply`, or begin another \
                 fleet with --context NAME"
            )));
        }
        let source = Source::new(starter::FLEET, "");
        check_admission(&source, &fleet.published.load()?.policy.fleet, &self.authority, self.node)?;
        let mut peers = Vec::new();
        for Node { name, region, mesh, state, dial_only, .. } in &fleet.nodes {
            let is_invitee = name == self.node && *mesh == self.address && region == self.region.name;
            if state != "alive" || is_invitee {
                continue;
            }
            if name == self.node || *mesh == self.address && !dial_only {
                return Err(Failure::Failed(format!(
                    "the node `{name}` of region `{region}` is alive at {mesh}; drain it first, or choose another --node \
                     and --address"
                )));
            }
            if *dial_only {
                continue;
            }
            if self.address.ip().is_loopback() && !mesh.ip().is_loopback() {
                return Err(Failure::Failed(format!(
                    "`{name}` at {mesh} cannot reach {}; name the machine's own IP address with --address",
                    self.address.ip()
                )));
            }
            peers.push(*mesh);
        }
        block_on(fleet.add(&self.region, &self.secrets))??;
        Ok(peers)
    }

    /// Returns the signed documents with which the node begins the history.
    fn first_history(&self, domain: &str) -> Result<NewHistory, Failure> {
        let mesh = self.authority.mesh();
        let texts =
            documents::first(mesh, self.secrets.signing_key(SIGNUP_KEY)?.public(), domain, &self.region)?;
        let [fleet, plan] = [starter::FLEET, PLAN].map(|path| Source::new(path, texts[path].clone()));
        documents::check(load(&fleet, &[plan]), &[])?;
        let key = self.secrets.signing_key(ROOT_KEY)?;
        let signer = DocumentSigner { key: &key, mesh };
        let documents =
            texts.into_iter().map(|(path, text)| signer.sign(&document_path(&path)?, 1, Some(text)));
        Ok(NewHistory { documents: documents.collect::<Result<_, _>>()? })
    }

    /// Fails if another node was invited as the first one. That may only be unreachable, and the fleet would have two
    /// histories.
    fn record_as_first(&self) -> Result<(), Failure> {
        let path = self.secrets.directory.join("first-node");
        let shown = display_path(&path);
        match read_text(&path, SMALL_FILE_BYTES_MAX) {
            Ok(first) if first != self.node.as_str() => Err(Failure::Failed(format!(
                "the first node `{first}` does not answer; repeat its invitation, or delete {shown} if it will never run"
            ))),
            _ => replace_secret_file(&path, self.node.as_str().as_bytes())
                .map_err(|error| Failure::with_cause(format!("cannot write {shown}"), error)),
        }
    }

    fn invitation(
        &self,
        shared: Shared,
        peers: &[SocketAddr],
        history: Option<NewHistory>,
    ) -> Result<Invitation, Failure> {
        let Self { node, address, authority, .. } = self;
        let failed = |error: IdentityError| Failure::Failed(error.to_string());
        let now = World::system().clock.wall();
        let identity =
            authority.issue(self.region.name, node, ca::UNTIL_AUTHORITY_EXPIRES_DAYS, now).map_err(failed)?;
        // Behind NAT, `join` reaches the node only over loopback.
        let addresses: [IpAddr; _] = [address.ip(), Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
        let admin = authority.issue_for_admin_api(node, &addresses, now).map_err(failed)?;
        let Shared { settings, mut files } = shared;
        files.insert(format!("{ADMIN_CERTIFICATES}/default.pem"), admin.certificate);
        files.insert(format!("{ADMIN_CERTIFICATES}/default.key"), admin.key);
        let text = |signed: &SignedDocument| Some((signed.path.clone(), signed.text.clone()?));
        let documents: BTreeMap<_, _> =
            history.iter().flat_map(|first| &first.documents).filter_map(text).collect();
        let token = self.secrets.token(if history.is_some() { OPERATOR_TOKEN } else { VIEWER_TOKEN })?;
        Ok(Invitation {
            format: Invitation::FORMAT_WITH_MACHINE,
            node: self.node.clone(),
            certificate: identity.certificate,
            key: identity.key,
            authorities: authority.certificate().to_owned(),
            seeds: peers.iter().take(SEEDS_MAX).map(ToString::to_string).collect(),
            settings: settings.into_iter().collect(),
            documents,
            machine: Some(Machine { address: *address, files, token, history }),
        })
    }
}

fn is_private(address: SocketAddr) -> bool {
    match address.ip() {
        IpAddr::V4(ip) => ip.is_private(),
        IpAddr::V6(ip) => ip.is_unique_local(),
    }
}

fn admin_url(mesh: SocketAddr) -> String {
    format!("https://{}", SocketAddr::new(mesh.ip(), ADMIN_PORT))
}
