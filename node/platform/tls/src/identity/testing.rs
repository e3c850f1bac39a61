//! A world with a disk in memory and a settable clock, and node identities for tests.

#![expect(clippy::unwrap_used, reason = "for the tests of this and other crates")]

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use graticule_gossip_core::{MeshName, NodeName, RegionName};
use graticule_node_atomics::Moment;
use graticule_node_runtime::world::{Clock, Disk, World};
use rcgen::string::Ia5String;
use rcgen::{
    CertificateParams, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair, PKCS_ED25519, SanType, SigningKey,
    date_time_ymd,
};
use rustls::pki_types::CertificateDer;
use x509_parser::asn1_rs::{Any, Class, FromDer};

use super::ca::{Authority, Issued};
use super::{ExpectedPeer, Identity, IdentityError, IdentityFiles, tls};

/// A world with files and a clock in memory, and the sockets of the system.
pub struct Machine {
    /// The files.
    pub disk: Arc<MemoryDisk>,
    pub clock: Arc<SetClock>,
    /// The world with both.
    pub world: World,
}

impl Default for Machine {
    fn default() -> Self {
        let disk = Arc::new(MemoryDisk::default());
        let clock = Arc::new(SetClock(Mutex::new(today())));
        let world = World {
            disk: Arc::clone(&disk) as Arc<dyn Disk>,
            clock: Arc::clone(&clock) as Arc<dyn Clock>,
            ..World::system()
        };
        Self { disk, clock, world }
    }
}

impl Machine {
    /// Creates a machine without files, at the time [`today`].
    pub fn new() -> Self {
        Self::default()
    }

    /// Writes the three files of a node's identity.
    pub fn write(&self, issued: &Issued, bundle: &str) -> IdentityFiles {
        self.disk.put("node.pem", &issued.certificate);
        self.disk.put("node.key", &issued.key);
        self.disk.put("ca.pem", bundle);
        files()
    }

    /// Loads the identity that was written.
    pub fn load(&self) -> Result<Identity, IdentityError> {
        Identity::load(files(), &self.world)
    }
}

/// Returns an identity on a new machine that is valid for 90 days.
pub fn identity(authority: &Authority, region: &str, node: &str) -> Identity {
    node_of(&issued(authority, region, node), authority.certificate()).1
}

/// Returns a machine with these files, and the identity that is loaded from them.
pub fn node_of(issued: &Issued, bundle: &str) -> (Machine, Identity) {
    let machine = Machine::new();
    machine.write(issued, bundle);
    let identity = machine.load().expect("the files are good");
    (machine, identity)
}

/// Returns a new authority of a mesh.
pub fn authority(mesh: &str) -> Authority {
    Authority::create(&mesh.parse::<MeshName>().unwrap(), 3_650, today()).unwrap()
}

/// Returns the files of a node that are valid for 90 days.
pub fn issued(authority: &Authority, region: &str, node: &str) -> Issued {
    let region = region.parse::<RegionName>().unwrap();
    let node = node.parse::<NodeName>().unwrap();
    authority.issue(&region, &node, 90, today()).unwrap()
}

/// Returns a certificate with parameters that `authority` would not issue, signed with its key.
pub fn odd(authority: &Authority, change: impl FnOnce(&mut CertificateParams)) -> Issued {
    odd_signed_by(authority, &authority.key(), change)
}

/// Like [`odd`], but signed with `key`, which need not be that of the authority.
pub fn odd_signed_by(
    authority: &Authority,
    key: &str,
    change: impl FnOnce(&mut CertificateParams),
) -> Issued {
    let issuer = Issuer::from_ca_cert_pem(authority.certificate(), KeyPair::from_pem(key).unwrap()).unwrap();
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "odd");
    params.not_before = date_time_ymd(2026, 1, 1);
    params.not_after = date_time_ymd(2027, 6, 1);
    params.subject_alt_names = vec![uri("spiffe://atlas/region/eu/node/odd")];
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
    change(&mut params);
    let key = KeyPair::generate_for(&PKCS_ED25519).unwrap();
    let certificate = params.signed_by(&key, &issuer).unwrap();
    Issued { certificate: certificate.pem(), key: key.serialize_pem(), not_after: today() }
}

/// 2026-11-23T00:00:00Z.
pub fn today() -> SystemTime {
    UNIX_EPOCH + 20_780 * DAY
}

/// Returns a name of a certificate.
pub fn uri(text: &str) -> SanType {
    SanType::URI(Ia5String::try_from(text).unwrap())
}

/// Returns the paths of a node's files on a [`Machine`].
pub fn files() -> IdentityFiles {
    IdentityFiles { certificate: "node.pem".into(), key: "node.key".into(), authorities: "ca.pem".into() }
}

/// A disk in memory, without directories.
#[derive(Debug, Default)]
pub struct MemoryDisk(Mutex<BTreeMap<PathBuf, (u64, Vec<u8>)>>);

impl MemoryDisk {
    /// Writes a file.
    pub fn put(&self, path: &str, contents: impl AsRef<[u8]>) {
        #[expect(clippy::disallowed_methods, reason = "it prepares the disk of a test")]
        self.replace(Path::new(path), contents.as_ref()).unwrap();
    }

    /// Removes a file.
    pub fn remove(&self, path: &str) {
        self.0.lock().unwrap().remove(Path::new(path));
    }

    fn find<T>(&self, path: &Path, take: impl FnOnce(&(u64, Vec<u8>)) -> T) -> io::Result<T> {
        self.0.lock().unwrap().get(path).map(take).ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

impl Disk for MemoryDisk {
    fn read(&self, path: &Path, bytes_max: usize) -> io::Result<Vec<u8>> {
        let contents = self.find(path, |(_, contents)| contents.clone())?;
        if contents.len() > bytes_max { Err(io::ErrorKind::FileTooLarge.into()) } else { Ok(contents) }
    }

    fn replace(&self, path: &Path, contents: &[u8]) -> io::Result<()> {
        let mut files = self.0.lock().unwrap();
        let stamp = files.get(path).map_or(0, |(stamp, _)| stamp + 1);
        files.insert(path.to_owned(), (stamp, contents.to_vec()));
        Ok(())
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        let files = self.0.lock().unwrap();
        Ok(files.keys().filter(|path| path.parent() == Some(directory)).cloned().collect())
    }

    fn stamp(&self, path: &Path) -> io::Result<u64> {
        self.find(path, |(stamp, _)| *stamp)
    }

    fn create_directory(&self, _path: &Path) -> io::Result<()> {
        Ok(())
    }
}

/// A clock that tests set.
#[derive(Debug)]
pub struct SetClock(Mutex<SystemTime>);

impl SetClock {
    /// Sets the time of the wall clock.
    pub fn set(&self, now: SystemTime) {
        *self.0.lock().unwrap() = now;
    }
}

impl Clock for SetClock {
    fn now(&self) -> Moment {
        Moment::from_micros(0)
    }

    fn wall(&self) -> SystemTime {
        *self.0.lock().unwrap()
    }

    fn cpu_time(&self) -> Duration {
        Duration::ZERO
    }
}

pub const DAY: Duration = Duration::from_hours(24);

/// Returns the configurations with which a node of release 0.4.0 accepts and dials.
pub fn configs_of_0_4_0(identity: &Identity) -> (quinn::ServerConfig, quinn::ClientConfig) {
    let protocols: [&[u8]; 5] =
        [b"graticule/5", b"graticule/4", b"graticule/3", b"graticule/2", b"graticule/1"];
    let server = tls::server_config(identity, &protocols).unwrap();
    (server, tls::client_config(identity, ExpectedPeer::ANY, &protocols).unwrap())
}

/// Converts a certificate to X.509 version 1, which has neither a version field nor extensions.
pub fn as_version_1(der: &[u8], issuer_key: &KeyPair) -> CertificateDer<'static> {
    let whole = Any::from_der(der).unwrap().1;
    let (rest, fields) = Any::from_der(whole.data).unwrap();
    let (_, algorithm) = Any::from_der(rest).unwrap();
    let mut rest = fields.data;
    let mut kept = Vec::new();
    while let Ok((behind, field)) = Any::from_der(rest) {
        if field.class() == Class::Universal {
            kept.extend_from_slice(&rest[..rest.len() - behind.len()]);
        }
        rest = behind;
    }
    let signed = element(SEQUENCE, &kept);
    let signature = [&[0], &*issuer_key.sign(&signed).unwrap()].concat();
    let parts = [signed, element(SEQUENCE, algorithm.data), element(BIT_STRING, &signature)];
    element(SEQUENCE, &parts.concat()).into()
}

fn element(tag: u8, contents: &[u8]) -> Vec<u8> {
    let [high, low] = u16::try_from(contents.len()).unwrap().to_be_bytes();
    let length = match contents.len() {
        ..0x80 => vec![low],
        0x80..0x100 => vec![0x81, low],
        _ => vec![0x82, high, low],
    };
    [&[tag], &*length, contents].concat()
}

const SEQUENCE: u8 = 0x30;
const BIT_STRING: u8 = 0x03;
