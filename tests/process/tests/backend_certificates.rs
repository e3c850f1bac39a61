//! Client certificates for backends, with a backend that requires one.

use std::convert::Infallible;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use graticule_tests::{
    EU_CENTRAL, Fleet, Plan, TestRequest, ask, eventually, raw_backend, run, run_test, self_signed,
};
use http_body_util::Full;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose, IsCa, KeyPair};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

type Authority = CertifiedIssuer<'static, KeyPair>;

#[test]
fn tenants_present_their_own_certificates_to_a_shared_backend() {
    run_test(Duration::from_mins(1), async {
        for protocol in ["http1", "http2"] {
            let (mut fleet, authority) = prepare(&format!("protocol = \"{protocol}\"")).await;
            let [one, two] = ["one", "two"].map(|tenant| issue(&fleet, &authority, tenant));
            start(&mut fleet).await;
            for _ in 0..3 {
                assert_eq!(presented(&fleet, "one").await, Ok(one.clone()), "{protocol}");
                assert_eq!(presented(&fleet, "two").await, Ok(two.clone()), "{protocol}");
                assert!(presented(&fleet, "anonymous").await.is_err(), "{protocol}");
            }
        }
    });
}

#[test]
fn missing_certificate_is_reported_and_changed_files_are_reloaded() {
    run_test(Duration::from_mins(1), async {
        let (mut fleet, authority) = prepare("check = { interval = \"1s\", fall = 1, rise = 1 }").await;
        let two = issue(&fleet, &authority, "two");
        let configuration = fleet.scratch("eu-central-1").join("node.toml").display().to_string();
        let check = async || run(["check", &configuration]).await;
        let error = "cannot use the client certificate `gateway` of tenant `one`";
        let stderr = check().await.ended_with(1).stderr;
        assert!(stderr.contains("one.toml:5:") && stderr.contains(error), "{stderr}");
        start(&mut fleet).await;
        eventually("the node logs the error", LIMIT, async || {
            let log = fleet.nodes[0].log();
            if log.contains(error) { Ok(()) } else { Err(log) }
        })
        .await;
        fleet.until_able("eu-central", "one", false).await;
        assert_eq!(presented(&fleet, "two").await, Ok(two));
        for _ in 0..2 {
            let issued = Ok(issue(&fleet, &authority, "one"));
            eventually("the new certificate is presented", LIMIT, async || {
                let found = presented(&fleet, "one").await;
                if found == issued { Ok(()) } else { Err(format!("{found:?}")) }
            })
            .await;
        }
        check().await.succeeded();
    });
}

#[test]
fn certificate_without_client_auth_is_named_by_check_and_its_alert_by_the_log() {
    run_test(Duration::from_mins(1), async {
        for (pool, line) in [
            ("", "requests "),
            ("protocol = 'http2'", "requests "),
            ("check = { path = '/', interval = '1s', fall = 1 }", "fails its check"),
        ] {
            let (mut fleet, authority) = prepare(pool).await;
            issue_for(&fleet, &authority, "one", vec![ExtendedKeyUsagePurpose::ServerAuth]);
            issue(&fleet, &authority, "two");
            let configuration = fleet.scratch("eu-central-1").join("node.toml").display().to_string();
            let stderr = run(["check", &configuration]).await.succeeded().stderr;
            assert!(stderr.contains("one/gateway.pem: lacks `clientAuth`"), "{stderr}");
            assert!(!stderr.contains("two/gateway.pem"), "{stderr}");
            start(&mut fleet).await;
            eventually("the node logs the alert", LIMIT, async || {
                assert!(presented(&fleet, "one").await.is_err());
                let log = fleet.nodes[0].log();
                let is_named =
                    |found: &str| found.contains(line) && found.contains("TLS alert unsupported_certificate");
                if log.lines().any(is_named) { Ok(()) } else { Err(log) }
            })
            .await;
        }
    });
}

#[test]
fn document_cannot_reveal_a_private_key_through_errors() {
    run_test(Duration::from_mins(1), async {
        let (fleet, _) = prepare("").await;
        let file = fleet.documents().join("tenants/anonymous.toml");
        let document = fs::read_to_string(&file).unwrap();
        fs::write(&file, format!("networks.deny = [\"file:backend.key\"]\n{document}")).unwrap();
        let stderr =
            run(["check".to_owned(), fleet.documents().display().to_string()]).await.ended_with(1).stderr;
        assert!(
            stderr.contains("anonymous.toml:1:") && stderr.contains("contains a private key"),
            "{stderr}"
        );
        let key = fs::read_to_string(fleet.documents().join("backend.key")).unwrap();
        assert!(!key.lines().any(|line| stderr.contains(line)), "{stderr}");
    });
}

/// Prepares a node with three tenants that share one backend. Two of them name a client certificate.
async fn prepare(pool: &str) -> (Fleet, Authority) {
    let fleet = Fleet::prepare(Plan::new([EU_CENTRAL])).await;
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().expect("a key");
    let authority = CertifiedIssuer::self_signed(params, key).expect("an authority");
    let backend = backend(&fleet.documents(), &authority).await;
    let named = ", client_certificate = \"gateway\"";
    for (id, certificate) in [("one", named), ("two", named), ("anonymous", "")] {
        let document = format!(
            "version = 1\nid = \"{id}\"\nmatch = [{{ host = \"{id}.example\" }}]\n\
             residency = {{ allow = [\"any\"] }}\n[pools.eu-central]\nbackends = [\"{backend}\"]\n{pool}\n\
             tls = {{ name = \"backend.example\", ca = \"backend.pem\"{certificate} }}\n"
        );
        fs::write(fleet.documents().join(format!("tenants/{id}.toml")), document).expect("a document");
    }
    let directory = fleet.scratch("keys");
    fleet.nodes[0].configure_also(&format!("[backends]\nclient_certificates = \"{}\"", directory.display()));
    (fleet, authority)
}

async fn start(fleet: &mut Fleet) {
    fleet.nodes[0].start();
    fleet.nodes[0].until_ready().await;
}

/// Writes a new certificate `gateway` for a tenant, and returns it as DER.
fn issue(fleet: &Fleet, authority: &Authority, tenant: &str) -> Bytes {
    issue_for(fleet, authority, tenant, Vec::new())
}

fn issue_for(
    fleet: &Fleet,
    authority: &Authority,
    tenant: &str,
    usages: Vec<ExtendedKeyUsagePurpose>,
) -> Bytes {
    let key = KeyPair::generate().expect("a key");
    let mut params = CertificateParams::new([tenant.to_owned()]).expect("a name");
    params.extended_key_usages = usages;
    let certificate = params.signed_by(&key, authority).expect("a certificate");
    let directory = fleet.scratch("keys").join(tenant);
    fs::create_dir_all(&directory).expect("a directory");
    fs::write(directory.join("gateway.pem"), certificate.pem()).expect("a certificate is written");
    fs::write(directory.join("gateway.key"), key.serialize_pem()).expect("a key is written");
    Bytes::copy_from_slice(certificate.der())
}

/// Returns the certificate that the backend saw with a tenant's request, or the status of a refusal.
async fn presented(fleet: &Fleet, tenant: &str) -> Result<Bytes, u16> {
    let response = ask(fleet.edge("eu-central"), &TestRequest::get(&format!("{tenant}.example"), "/")).await;
    if response.status.is_success() { Ok(response.body) } else { Err(response.status.as_u16()) }
}

/// Starts a backend that requires a certificate from `authority`. Its own is written to `directory`.
async fn backend(directory: &Path, authority: &Authority) -> SocketAddr {
    self_signed(directory, "backend", &["backend.example"]);
    let own = CertificateDer::from_pem_file(directory.join("backend.pem")).expect("a certificate");
    let key = PrivateKeyDer::from_pem_file(directory.join("backend.key")).expect("a key");
    let mut roots = RootCertStore::empty();
    roots.add(authority.der().clone()).expect("an authority");
    let provider = Arc::new(aws_lc_rs::default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(&provider)).build();
    let builder = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder.expect("versions of TLS").with_client_cert_verifier(verifier.expect("a verifier"));
    let mut config = builder.with_single_cert(vec![own], key).expect("a certificate");
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    let acceptor = TlsAcceptor::from(Arc::new(config));
    raw_backend(move |stream| serve(acceptor.clone(), stream)).await
}

/// Responds with the client's certificate. HTTP/1.1 connections of `one` are closed after a response,
/// so that the next one may resume the TLS session.
async fn serve(acceptor: TlsAcceptor, stream: TcpStream) {
    let Ok(stream) = acceptor.accept(stream).await else { return };
    let session = stream.get_ref().1;
    let is_http2 = session.alpn_protocol() == Some(b"h2");
    let certificate = Bytes::copy_from_slice(&session.peer_certificates().expect("a certificate")[0]);
    let service = service_fn(move |request: http::Request<_>| {
        let mut response = http::Response::new(Full::new(certificate.clone()));
        if !is_http2 && request.headers()["host"] == "one.example" {
            response.headers_mut().insert("connection", http::HeaderValue::from_static("close"));
        }
        std::future::ready(Ok::<_, Infallible>(response))
    });
    let stream = TokioIo::new(stream);
    // Nodes close connections without notice when they are stopped.
    let _ = if is_http2 {
        http2::Builder::new(TokioExecutor::new()).serve_connection(stream, service).await
    } else {
        http1::Builder::new().serve_connection(stream, service).await
    };
}

const LIMIT: Duration = Duration::from_secs(15);
