//! Tests starting a node on a machine with a full disk, a wrong clock or a missing address, as after a
//! boot.

use std::io;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use graticule_node_runtime::world::Disk;
use graticule_node_tls::identity::testing::Machine;

use super::*;

/// A disk on which every write fails, because it is full or mounted read-only.
#[derive(Debug)]
struct FullDisk(Arc<dyn Disk>);

impl Disk for FullDisk {
    fn read(&self, path: &Path, bytes_max: usize) -> io::Result<Vec<u8>> {
        self.0.read(path, bytes_max)
    }
    fn replace(&self, _: &Path, _: &[u8]) -> io::Result<()> {
        Err(io::ErrorKind::StorageFull.into())
    }
    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        self.0.list(directory)
    }
    fn stamp(&self, path: &Path) -> io::Result<u64> {
        self.0.stamp(path)
    }
    fn create_directory(&self, _: &Path) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }
}

#[test]
fn node_starts_with_full_disk() {
    run(async {
        let home = Home::new(&[]);
        home.issue("node-1", "eu");
        let mut world = World::system();
        world.disk = Arc::new(FullDisk(world.disk));
        let node = Node::start_in(world, home.config("node-1", &[]), Threads::This, GossipCodec::Bytes).await;
        let response = get(node.unwrap().addresses().http, "unknown.example", "/").await;
        assert!(response.contains("unknown-tenant"), "{response}");
    });
}

#[test]
fn slow_clock_is_reported_instead_of_unknown_authority() {
    run(async {
        let home = Home::new(&[]);
        home.issue("node-1", "eu");
        let machine = Machine::new();
        machine.clock.set(UNIX_EPOCH + Duration::from_hours(24));
        let world = World { clock: machine.clock.clone(), ..World::system() };
        let starting = Node::start_in(world, home.config("node-1", &[]), Threads::This, GossipCodec::Bytes);
        let text = starting.await.unwrap_err().to_string();
        assert!(text.contains("it is not valid yet") && text.contains("says 1970-01-02T00:00:00Z"), "{text}");
        assert!(text.contains("if this machine's clock is wrong, set it"), "{text}");
    });
}

#[test]
fn unassigned_listen_address_is_distinguished_from_one_in_use() {
    run(async {
        let home = Home::new(&[]);
        home.issue("node-1", "eu");
        let mut config = home.config("node-1", &[]);
        // An address that is reserved for documentation.
        config.ingress.http = "192.0.2.1:8080".parse().unwrap();
        let text = failure(config).await;
        assert!(text.contains("no interface of this machine has this address"), "{text}");
    });
}
