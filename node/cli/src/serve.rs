//! `graticule serve`: writes the files of a fleet with one node and one tenant, and runs that node.

use std::fs::{self, File, TryLockError};
use std::io::ErrorKind;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};

use graticule_cli_common::input::read_text;
use graticule_node_config::config::NodeConfig;
use graticule_node_policy::document::load;
use graticule_node_policy::policy::HostPattern;
use graticule_node_reader::diagnostics::{Diagnostic, Severity};
use graticule_node_reader::source::Source;
use graticule_node_runtime::world::{World, sha256};
use graticule_node_tls::identity::ca::{self, Authority};
use toml::Value;

use super::invitation::CONFIGURATION_LINK;
use super::new_files::{CreatedFiles, NewFile};
use super::output::{print_error, quote};
use super::run::{self, NodeOptions};
use super::{Failure, Wiring, display_path, mesh_address};

/// Serve an app with HTTPS from this machine.
#[derive(Debug, clap::Args)]
pub(super) struct ServeOptions {
    /// A domain that leads to this machine, or localhost; can be repeated
    #[arg(long, required = true, value_name = "HOST", value_parser = domain)]
    host: Vec<String>,
    /// The app, as HOST:PORT or URL; can be repeated
    #[arg(long, required = true, value_name = "ADDRESS")]
    backend: Vec<String>,
    /// Your address for the certificate authority, whose terms you accept with it; not needed for localhost
    #[arg(long, value_name = "ADDRESS")]
    email: Option<String>,
    /// The directory for all files
    #[arg(long, value_name = "DIR", default_value = "graticule")]
    dir: PathBuf,
    /// Override one setting of the node for this run, such as ingress.https=0.0.0.0:8443; can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
}

pub(super) fn run(options: ServeOptions, wiring: Wiring) -> Result<(), Failure> {
    if options.acme_email().is_none()
        && let Some(host) = options.host.iter().find(|host| !is_local(host))
    {
        return Err(Failure::Failed(format!(
            "{host} needs a certificate from an authority; serve it with --email ADDRESS, and without --host localhost"
        )));
    }
    let config = options.dir.join("node.toml");
    let settings = options.settings();
    let tenant = Source::new("", options.tenant(1));
    load(&Source::new("", FLEET), &[tenant]).map_err(|found| invalid("--host or --backend", &found))?;
    let (parsed, found) =
        NodeConfig::parse(&Source::new("", settings.clone()), &run::overrides(&options.set)?);
    parsed.ok_or_else(|| invalid("--email, --set or variable", &found))?;
    let _lock = lock(&options.dir)?;
    if config.exists() {
        options.check_settings(&config)?;
        options.update_tenant()?;
    } else {
        options.create(&config, settings)?;
    }
    let directory = display_path(&options.dir);
    let email = options.acme_email().map(|email| format!("acme.email={email}"));
    if email.is_some() {
        print_error(format_args!(
            "the files are in {directory}; `graticule domains` shows the state of the certificates"
        ));
    } else {
        options.create_local_certificates()?;
        print_error(format_args!(
            "the files are in {directory}; for HTTPS, trust the certificates in {directory}/{SELF_SIGNED}"
        ));
        options.print_local_urls(&config);
    }
    let set = email.into_iter().chain(options.set).collect();
    (wiring.run_node)(NodeOptions { config, set, check: false, until_input_closes: false })
}

impl ServeOptions {
    /// Returns the address for a certificate authority; `None` if only this machine is served, without one.
    fn acme_email(&self) -> Option<&str> {
        if self.host.iter().any(|host| host == "localhost") { None } else { self.email.as_deref() }
    }

    /// Refuses the settings of an earlier run for the other kind of host, because they are never rewritten.
    fn check_settings(&self, config: &Path) -> Result<(), Failure> {
        let shown = display_path(config);
        let text = read_text(config, Source::BYTES_MAX)
            .map_err(|error| Failure::with_cause(format!("cannot read {shown}"), error))?;
        // The node reports errors of syntax, with their place.
        let Ok(settings) = text.parse::<toml::Table>() else { return Ok(()) };
        let kind = match (self.acme_email(), settings.contains_key("acme")) {
            (None, true) => "public domains",
            (Some(_), false) if self.dir.join(SELF_SIGNED).exists() => "localhost",
            _ => return Ok(()),
        };
        Err(Failure::Failed(format!("{shown} was written for {kind}; name another directory with --dir")))
    }

    /// Prints the URLs with the ports of the file, which may have been edited. The node reports invalid settings.
    fn print_local_urls(&self, config: &Path) {
        let (Ok(text), Ok(overrides)) = (read_text(config, Source::BYTES_MAX), run::overrides(&self.set))
        else {
            return;
        };
        let (Some(parsed), _) = NodeConfig::parse(&Source::new("", text), &overrides) else { return };
        for host in &self.host {
            let https = parsed.ingress.https.as_ref();
            let https = https
                .map_or_else(String::new, |(address, _)| format!(" or https://{host}:{}/", address.port()));
            print_error(format_args!("open http://{host}:{}/{https}", parsed.ingress.http.port()));
        }
    }

    /// Creates the certificates that are missing. The others stay, because clients may trust them.
    fn create_local_certificates(&self) -> Result<(), Failure> {
        let mut created = CreatedFiles::default();
        for host in &self.host {
            let path = |extension: &str| self.dir.join(SELF_SIGNED).join(format!("{host}.{extension}"));
            if !path("pem").exists() {
                let (certificate, key) = ca::self_signed(host).map_err(|error| {
                    Failure::with_cause(format!("cannot create a certificate for {host}"), error)
                })?;
                created
                    .write(&[NewFile::secret(path("key"), key), NewFile::public(path("pem"), certificate)])?;
            }
        }
        created.keep()
    }

    fn create(&self, config: &Path, settings: String) -> Result<(), Failure> {
        let now = World::system().clock.wall();
        let issue = || -> Result<_, Box<dyn std::error::Error>> {
            let authority = Authority::create(&"graticule".parse()?, ca::AUTHORITY_DAYS_DEFAULT, now)?;
            let issued = authority.issue(
                &"home".parse()?,
                &"home-1".parse()?,
                ca::UNTIL_AUTHORITY_EXPIRES_DAYS,
                now,
            )?;
            Ok((authority, issued))
        };
        let (authority, issued) =
            issue().map_err(|error| Failure::with_cause("cannot create the node's identity", error))?;
        let path = |name| self.dir.join(name);
        let mut created = CreatedFiles::default();
        created.write(&[
            NewFile::public(path("fleet.toml"), FLEET),
            NewFile::public(path(TENANT), self.tenant(1)),
            NewFile::secret(path("authority/ca.key"), authority.key()),
            NewFile::public(path("authority/ca.pem"), authority.certificate()),
            NewFile::public(path("certificates/ca.pem"), authority.certificate()),
            NewFile::secret(path("certificates/node.key"), issued.key),
            NewFile::public(path("certificates/node.pem"), issued.certificate),
            NewFile::public(config.to_owned(), settings),
        ])?;
        created.link(&path("authority").join(CONFIGURATION_LINK), config)?;
        created.keep()
    }

    /// Applies changed flags to the tenant's document, unless that would undo the operator's edits.
    fn update_tenant(&self) -> Result<(), Failure> {
        let path = self.dir.join(TENANT);
        let text = match read_text(&path, Source::BYTES_MAX) {
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            read => read.map_err(|error| {
                Failure::with_cause(format!("cannot read {}", display_path(&path)), error)
            })?,
        };
        if text.contains(&stamp(&self.rules())) {
            return Ok(());
        }
        let Some(version) = version_if_unedited(&text) else {
            return Err(Failure::Failed(format!(
                "{} was edited or removed, so --host and --backend cannot be applied; change them there, and run: graticule node --config {}",
                display_path(&path),
                quote(&self.dir.join("node.toml"))
            )));
        };
        #[expect(clippy::disallowed_methods, reason = "a document is not a store")]
        let replaced = World::system().disk.replace(&path, self.tenant(version.saturating_add(1)).as_bytes());
        replaced.map_err(|error| Failure::with_cause(format!("cannot write {}", display_path(&path)), error))
    }

    fn tenant(&self, version: u64) -> String {
        let rules = self.rules();
        format!("{}\nversion = {version}\n{rules}", stamp(&rules))
    }

    fn rules(&self) -> String {
        let [hosts, backends] = [&self.host, &self.backend].map(|texts| Value::from(texts.clone()));
        let redirects = self.acme_email().is_some();
        format!(
            "id = \"app\"\nmatch = [{{ hosts = {hosts} }}]\nredirect_http = {redirects}\nresidency = {{ allow = [\"any\"] }}\n\n\
             [pools.home]\nbackends = {backends}\n"
        )
    }

    fn settings(&self) -> String {
        let placeholder = mesh_address::PLACEHOLDER;
        let loopback = SocketAddr::from((Ipv4Addr::LOCALHOST, placeholder.port()));
        let (ingress, advertise) = if let Some(email) = self.acme_email() {
            let any = if UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).is_ok() { "[::]" } else { "0.0.0.0" };
            let email = Value::from(email);
            let ingress = format!(
                "http = \"{any}:80\"\nhttps = \"{any}:443\"\nhttp3 = true\n\n[acme]\nemail = {email}"
            );
            (ingress, mesh_address::towards(placeholder).unwrap_or(loopback))
        } else {
            // These ports need no privileges, so the app may have one of them.
            let [plain, tls] = [8080_u16, 8443].map(|port| {
                let is_taken = self.backend.iter().any(|backend| backend.contains(&format!(":{port}")));
                SocketAddr::new(loopback.ip(), port + u16::from(is_taken))
            });
            (format!("http = \"{plain}\"\nhttps = \"{tls}\"\ncertificates = \"{SELF_SIGNED}\""), loopback)
        };
        let listen = mesh_address::listen(advertise);
        format!(
            r#"name = "home-1"
data = "data"
documents = "."

[ingress]
{ingress}

# Behind a load balancer, give it time to notice that the node stops.
[drain]
delay = "0s"

# Only invited nodes can connect here.
[mesh]
listen = "{listen}"
advertise = "{advertise}"
certificate = "certificates/node.pem"
key = "certificates/node.key"
authorities = "certificates/ca.pem"
"#
        )
    }
}

/// Creates the directory, and keeps a second `serve` from changing the files of one that is running.
fn lock(directory: &Path) -> Result<File, Failure> {
    let shown = display_path(directory);
    let file = fs::create_dir_all(directory).and_then(|()| File::open(directory)).map_err(|error| {
        Failure::Failed(format!("cannot use {shown} as a directory: {error}; name another with --dir"))
    })?;
    match file.try_lock() {
        Err(TryLockError::WouldBlock) => {
            Err(Failure::Failed(format!("`graticule serve` is already running in {shown}; stop it first")))
        }
        // Some file systems have no locks.
        Ok(()) | Err(TryLockError::Error(_)) => Ok(file),
    }
}

/// Returns the first line of the tenant's document, which shows whether the flags or the rest have changed.
fn stamp(rules: &str) -> String {
    let checksum = sha256(rules.as_bytes()).first_chunk().copied().map_or(0, u64::from_be_bytes);
    format!("# Written by `graticule serve` ({checksum:016x}), which keeps your edits.")
}

fn version_if_unedited(text: &str) -> Option<u64> {
    let (first, rest) = text.split_once("\nversion = ")?;
    let (version, rules) = rest.split_once('\n')?;
    version.parse().ok().filter(|_| first == stamp(rules))
}

pub(super) fn domain(text: &str) -> Result<String, &'static str> {
    let name = text.trim_start_matches("https://").trim_end_matches('/');
    let host = name.parse().ok().filter(|host: &HostPattern| {
        host.is_domain_name() || matches!(host, HostPattern::Exact(name) if is_local(name))
    });
    host.map(|host| host.to_string())
        .ok_or("expected localhost or a domain such as app.example.com, without a wildcard, port or path")
}

/// Returns whether a name always means this machine (RFC 6761).
fn is_local(host: &str) -> bool {
    host.rsplit('.').next() == Some("localhost")
}

fn invalid(what: &str, found: &[Diagnostic]) -> Failure {
    let errors: Vec<_> = found
        .iter()
        .filter(|found| found.severity == Severity::Error)
        .map(|found| found.message.as_str())
        .collect();
    Failure::Failed(format!("invalid {what}: {}", errors.join("; ")))
}

/// The directory of the certificates for localhost.
const SELF_SIGNED: &str = "self-signed";
const TENANT: &str = "tenants/app.toml";
const FLEET: &str = r#"version = 1
mesh = "graticule"

# ZZ is an unknown country, which no residency rule names. Correct all three values before you add regions.
[regions.home]
country = "ZZ"
latitude = 0
longitude = 0
"#;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_is_refused_if_it_is_in_use_or_a_file() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("graticule");
        fs::write(&file, "").unwrap();
        let locks = [directory.path(), directory.path(), &file].map(lock);
        assert_eq!(locks.map(|lock| lock.is_ok()), [true, false, false]);
    }

    #[test]
    fn localhost_has_no_authority_and_is_not_mixed_with_domains() {
        let directory = tempfile::tempdir().unwrap();
        let serve = |hosts: &[&str], email: Option<&str>| {
            let options = ServeOptions {
                host: hosts.iter().map(|host| domain(host).unwrap()).collect(),
                backend: vec!["localhost:8080".to_owned()],
                email: email.map(str::to_owned),
                dir: directory.path().to_owned(),
                set: Vec::new(),
            };
            format!("{:?}", run(options, Wiring { run_node: |_| Ok(()), ..Wiring::UNUSED }))
        };
        let read = |name: &str| fs::read_to_string(directory.path().join(name)).unwrap();
        let email = Some("ops@example.com");
        assert!(serve(&["a.example"], None).contains("with --email"));
        assert!(serve(&["a.example", "localhost"], email).contains("without --host localhost"));
        assert_eq!(serve(&["localhost"], email), "Ok(())");
        assert!(read("node.toml").contains("127.0.0.1:8081") && !read("node.toml").contains("acme"));
        let certificate = read("self-signed/localhost.pem");
        assert_eq!(serve(&["localhost", "app.localhost"], None), "Ok(())");
        assert_eq!(read("self-signed/localhost.pem"), certificate);
        assert_ne!(read("self-signed/app.localhost.pem"), certificate);
        assert!(serve(&["a.example"], email).contains("was written for localhost"));
        let config = directory.path().join("node.toml");
        fs::write(&config, read("node.toml").replace(SELF_SIGNED, "mine")).unwrap();
        assert_eq!(serve(&["localhost"], None), "Ok(())");
        fs::write(&config, read("node.toml") + "[acme]").unwrap();
        assert!(serve(&["localhost"], None).contains("was written for public domains"));
    }

    #[test]
    fn changed_flags_apply_until_the_document_is_edited() {
        let directory = tempfile::tempdir().unwrap();
        let options = |backend: &str| ServeOptions {
            host: vec![domain("https://App.example/").unwrap()],
            backend: vec![backend.to_owned()],
            email: Some("a@b.example".to_owned()),
            dir: directory.path().to_owned(),
            set: Vec::new(),
        };
        let path = directory.path().join(TENANT);
        assert!(options("a:1").create(&directory.path().join("node.toml"), String::new()).is_ok());
        assert!(options("b:2").update_tenant().is_ok());
        let edited = fs::read_to_string(&path).unwrap() + "protocol = 'http2'\n";
        assert!(
            ["version = 2", "b:2", "\"app.example\""].iter().all(|part| edited.contains(part)),
            "{edited}"
        );
        fs::write(&path, &edited).unwrap();
        assert_eq!(["b:2", "c:3"].map(|backend| options(backend).update_tenant().is_ok()), [true, false]);
        assert_eq!(fs::read_to_string(&path).unwrap(), edited);
    }
}
