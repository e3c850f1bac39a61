//! The admin API with TLS.

use graticule_node_tls::certificates::Certificates;
use rustls::pki_types::ServerName;
use tokio_rustls::TlsConnector;

use super::*;

#[test]
fn client_that_trusts_certificate_gets_response_and_others_are_disconnected() {
    run(async {
        let home = tempfile::tempdir().unwrap();
        let made = rcgen::generate_simple_self_signed(vec!["admin.example".to_owned()]).unwrap();
        std::fs::write(home.path().join("default.pem"), made.cert.pem()).unwrap();
        std::fs::write(home.path().join("default.key"), made.signing_key.serialize_pem()).unwrap();
        let (certificates, problems) = Certificates::load(home.path().to_owned(), &World::system()).unwrap();
        assert!(problems.is_empty(), "{problems:?}");
        let server = start_secured(Some(certificates.http1_server_config().unwrap()), LIMITS, |_| {});

        let connect = async |authorities: Option<&[u8]>| {
            let client = TlsConnector::from(Arc::new(api::client_tls(authorities).unwrap()));
            let stream = TcpStream::connect(server.address).await.unwrap();
            client.connect(ServerName::try_from("admin.example").unwrap(), stream).await
        };
        let mut stream = connect(Some(made.cert.pem().as_bytes())).await.unwrap();
        let request = "GET /v1/health HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with("HTTP/1.1 200") && answer.contains("node-1"), "{answer}");

        let error = connect(None).await.unwrap_err().to_string();
        assert!(error.contains("certificate"), "{error}");
        // Cleartext is not a valid handshake.
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = Vec::new();
        let _ = stream.read_to_end(&mut answer).await;
        assert!(!answer.starts_with(b"HTTP"), "{answer:?}");
    });
}
