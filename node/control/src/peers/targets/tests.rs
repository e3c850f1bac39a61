//! Tests of the tunnels to peers, and of the calls that arrive through them.

use std::collections::BTreeSet;

use graticule_gossip_core::{Generation, Member, MeshAddress};
use graticule_node_atomics::PeerId;
use graticule_node_data::DataDirectory;
use graticule_node_link::testing::{LOOPBACK, Pair, pair, policy, run};
use graticule_node_link::tunnel::{MeshPort, TunnelPurpose};
use graticule_node_mesh::mesh::{Exceptions, ExceptionsDigest, Report};
use graticule_node_runtime::world::World;
use graticule_node_state::NodeState;
use graticule_node_state::testing::snapshot;
use graticule_node_tls::identity::testing::{authority, identity};
use tokio::sync::watch;

use super::*;
use crate::peer_calls::{CallRouter, Peers};
use crate::peers::{MeshParts, MeshSettings, Role, Tracking};
use crate::tokens::AdminTokens;

const MAX: usize = 2;

/// Returns the mesh of `edge-1` in `us`, which is not running.
fn mesh() -> Rc<Mesh> {
    let identity = identity(&authority("atlas"), "us", "edge-1");
    let snapshot = snapshot(policy(&[]), ("edge-1", "us"), &[]);
    let world = World::system();
    let us = "us".parse().unwrap();
    let report = Report {
        load: 0.0,
        draining: false,
        fleet_version: 1,
        policy_digest: [0; 32],
        exceptions: ExceptionsDigest::NONE,
    };
    let tracking = Tracking::new(
        world.clone(),
        Arc::default(),
        &us,
        &snapshot.policy.fleet,
        report,
        Exceptions::default(),
    );
    let shared = Arc::new(NodeState::new(snapshot, 1).0);
    let threads = graticule_node_runtime::task::Threads::Own;
    let port = MeshPort { address: LOOPBACK, number: 0, detours: &shared.detours };
    let server = identity.server_config().unwrap();
    let (endpoint, _) = port.bind(&world, server, &identity.tunnel_secret(), TunnelPurpose::Control).unwrap();
    let data = DataDirectory::new(&world, "/nonexistent".as_ref(), threads);
    let members = crate::members::MemberStore::open(&shared, identity.own().mesh, &data);
    let view = watch::channel(Arc::default()).1;
    let (peers, _) = Peers::new(
        Arc::clone(&shared),
        identity.own().region,
        Arc::clone(&members),
        view.clone(),
        tracking.tunnels(),
    );
    let parts = MeshParts {
        cordons: crate::cordons::CordonStore::open(&world, &shared, &data),
        members,
        world,
        shared,
        endpoint,
        identity,
        tracking: Rc::new(tracking),
        view,
        gossip_in: tokio::sync::mpsc::channel(1).0,
        gossip_contacts: tokio::sync::mpsc::channel(1).0,
        admin: CallRouter::new(peers, AdminTokens::new(Vec::new())),
        history: None,
        background: Arc::new(task::Background::start("test", threads).unwrap()),
    };
    let dial = [("nat-1".parse().unwrap(), LOOPBACK)].into();
    Mesh::new(
        parts,
        MeshSettings {
            leaders: |_| Vec::new(),
            seeds: Vec::new(),
            dial,
            tunnels_per_region_max: MAX,
            uses_all_peers: false,
        },
    )
}

fn view(members: &[(&str, &str, bool)]) -> View {
    let member = |(at, (node, region, alive)): (usize, &(&str, &str, bool))| Member {
        announcement: Announcement::new(
            node.parse().unwrap(),
            region.parse().unwrap(),
            Generation(1),
            MeshAddress { base: SocketAddr::from(([192, 0, 2, 1], 7_000 + at as u16)), workers: 3 },
        ),
        alive: *alive,
    };
    let members = members.iter().enumerate().map(member);
    View { members: members.map(|member| (member.announcement.node.clone(), member)).collect() }
}

fn select_targets(mesh: &Mesh, view: &View) -> Vec<PeerTarget> {
    mesh.select_targets(&mesh.shared.snapshot(), view, &[])
}

fn names(targets: &[PeerTarget]) -> Vec<&str> {
    targets.iter().map(|target| target.node.as_str()).collect()
}

#[test]
fn targets_exclude_own_and_revoked_nodes_and_unknown_regions() {
    run(async {
        let mesh = mesh();
        let view = view(&[
            ("edge-1", "us", true),
            ("edge-2", "us", true),
            ("node-1", "eu", true),
            ("thief", "eu", true),
            ("alien", "mars", true),
        ]);
        let targets = select_targets(&mesh, &view);
        assert_eq!(names(&targets), ["node-1", "edge-2"]);
        assert_eq!((targets[0].base.port(), targets[0].workers), (7_002, 3));
        assert!(targets[0].expected_rtt > targets[1].expected_rtt, "by distance");
    });
}

#[test]
fn peer_keeps_its_id_and_configured_dial_address_is_used() {
    run(async {
        let mesh = mesh();
        let first = select_targets(&mesh, &view(&[("nat-1", "eu", true), ("node-1", "eu", true)]));
        assert_eq!(first[0].base, LOOPBACK);
        let again = select_targets(&mesh, &view(&[("node-1", "eu", true)]));
        assert_eq!(again[0].id, first[1].id);
    });
}

#[test]
fn number_of_targets_is_limited_separately_for_live_and_dead_nodes() {
    run(async {
        let mesh = mesh();
        let mut members: Vec<_> =
            ["a", "b", "c", "d", "e", "f"].into_iter().map(|node| (node, "eu", true)).collect();
        let chosen = select_targets(&mesh, &view(&members));
        assert_eq!(chosen.len(), MAX);
        for member in &mut members {
            member.2 = !names(&chosen).contains(&member.0);
        }
        let targets = select_targets(&mesh, &view(&members));
        let (alive, dead): (Vec<_>, Vec<_>) =
            names(&targets).into_iter().partition(|name| !names(&chosen).contains(name));
        assert_eq!(alive.len(), MAX, "as many of the living as ever");
        assert_eq!(BTreeSet::from_iter(dead), BTreeSet::from_iter(names(&chosen)), "and the dead are tried");
    });
}

#[test]
fn connected_peer_counts_as_live_regardless_of_gossip() {
    run(async {
        let mesh = mesh();
        let members: Vec<_> = ["a", "b", "c", "d"].into_iter().map(|node| (node, "eu", true)).collect();
        let chosen = select_targets(&mesh, &view(&members));
        let Pair { edge, .. } = pair().await;
        let mut peer = edge.identity.own();
        peer.node = chosen[0].node.clone();
        peer.region = "eu".parse().unwrap();
        let _link = mesh.links.enter(edge.connection.clone(), peer, Role::Target(PeerId(0))).unwrap();
        let rumour: Vec<_> =
            members.iter().map(|(node, ..)| (*node, "eu", *node != chosen[0].node.as_str())).collect();
        assert_eq!(select_targets(&mesh, &view(&rumour)), chosen, "nothing changes by hearsay");
    });
}

#[test]
fn tunnels_are_updated_to_targets() {
    run(async {
        let mesh = mesh();
        let mut tasks = TargetTasks::new();
        let both = select_targets(&mesh, &view(&[("a", "eu", true), ("b", "asia", true)]));
        mesh.retarget(&mut tasks, &both);
        assert_eq!(tasks.len(), 2);
        mesh.retarget(&mut tasks, &both[..1]);
        assert_eq!(tasks.keys().copied().collect::<Vec<_>>(), [both[0].id]);
        let moved = PeerTarget { base: LOOPBACK, ..both[0].clone() };
        mesh.retarget(&mut tasks, std::slice::from_ref(&moved));
        assert_eq!(tasks[&moved.id].0, moved, "a peer that moved is dialled anew");
    });
}

#[test]
fn only_new_policy_triggers_update_of_targets() {
    run(async {
        let mesh = mesh();
        let snapshot = mesh.shared.snapshot();
        let mut published = mesh.shared.published();
        mesh.shared.update(|snapshot| snapshot.mesh = Arc::default());
        let short = std::time::Duration::from_millis(50);
        let waiting = mesh.shared.another_policy(&snapshot.policy, &mut published);
        assert!(tokio::time::timeout(short, waiting).await.is_err());
        mesh.shared.update(|snapshot| snapshot.policy = Arc::new(policy(&[])));
        mesh.shared.another_policy(&snapshot.policy, &mut published).await;
    });
}

#[test]
fn peer_with_changed_address_stays_tracked() {
    run(async {
        let mesh = mesh();
        let before = select_targets(&mesh, &view(&[("node-1", "eu", true)]));
        let after: Vec<_> = before
            .iter()
            .map(|target| PeerTarget { workers: target.workers + 1, ..target.clone() })
            .collect();
        let mut tasks = TargetTasks::new();
        mesh.retarget(&mut tasks, &before);
        mesh.retarget(&mut tasks, &after);
        assert_eq!(tasks[&before[0].id].0, after[0]);
        assert!(mesh.tracking.probe_interval(before[0].id).is_some(), "the tracker knows it");
        mesh.retarget(&mut tasks, &[]);
        assert!(tasks.is_empty() && mesh.tracking.probe_interval(before[0].id).is_none());
    });
}

#[test]
fn voters_are_targets_beyond_the_limit() {
    run(async {
        let mesh = mesh();
        let nodes = ["a", "b", "c", "d", "e", "f"];
        let view = view(&nodes.map(|node| (node, "eu", true)));
        let chosen = select_targets(&mesh, &view);
        let voter = nodes.into_iter().find(|node| !names(&chosen).contains(node)).unwrap();
        let targets = mesh.select_targets(&mesh.shared.snapshot(), &view, &[voter.parse().unwrap()]);
        assert!(targets.len() == MAX + 1 && names(&targets).contains(&voter));
    });
}
