//! An OIDC issuer that serves its discovery document and keys over HTTPS, and signs tokens.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::rc::Rc;
use std::time::UNIX_EPOCH;

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use crate::{tls_server, wall};

/// An issuer. Its keys are named by a number, which is their `kid` and their seed.
#[derive(Debug)]
pub struct Issuer {
    /// The value of `iss`.
    pub url: String,
    /// The authority of its certificate, as PEM.
    pub authority: String,
    /// The keys that it publishes; at first key 1.
    pub keys: RefCell<Vec<u8>>,
    /// The status and body that replace its key set, if any. Redirects lead to a valid key set.
    pub fault: RefCell<Option<(u16, String)>>,
    /// The number of requests for its key set.
    pub fetches: Cell<u32>,
}

impl Issuer {
    /// Serves the issuer `https://ADDRESS/realms/staff` until the test ends.
    pub fn start(listener: TcpListener) -> Rc<Self> {
        let address = listener.local_addr().expect("an address");
        let (authority, tls) = tls_server(&address.ip().to_string());
        let url = format!("https://{address}/realms/staff");
        let keys = RefCell::new(vec![1]);
        let issuer = Rc::new(Self { url, authority, keys, fault: RefCell::default(), fetches: Cell::new(0) });
        let served = Rc::clone(&issuer);
        tokio::task::spawn_local(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let issuer = Rc::clone(&served);
                let handshake = TlsAcceptor::from(tls.clone()).accept(stream);
                tokio::task::spawn_local(async move {
                    let service = service_fn(|request| {
                        std::future::ready(Ok::<_, Infallible>(issuer.respond(&request)))
                    });
                    http1::Builder::new()
                        .serve_connection(TokioIo::new(handshake.await.ok()?), service)
                        .await
                        .ok()
                });
            }
        });
        issuer
    }

    /// Returns a value of `authorization` with a token of `alice` for `orders-api` that is valid for an hour, and has
    /// these further claims.
    pub fn bearer(&self, key: u8, more: &Value) -> String {
        let expires = wall().duration_since(UNIX_EPOCH).expect("a time after 1970").as_secs() + 3_600;
        let mut claims = json!({ "iss": self.url, "aud": "orders-api", "sub": "alice", "exp": expires });
        for (name, value) in more.as_object().expect("an object") {
            claims[name] = value.clone();
        }
        let header = json!({ "alg": "EdDSA", "kid": key.to_string() });
        let signed = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        format!("Bearer {signed}.{}", URL_SAFE_NO_PAD.encode(pair(key).sign(signed.as_bytes())))
    }

    fn respond(&self, request: &Request<Incoming>) -> Response<Full<Bytes>> {
        let jwk = |key: &u8| json!({ "kty": "OKP", "crv": "Ed25519", "kid": key.to_string(), "x": URL_SAFE_NO_PAD.encode(pair(*key).public_key()) });
        let keys = json!({ "keys": self.keys.borrow().iter().map(jwk).collect::<Vec<_>>() }).to_string();
        let (status, body) = match request.uri().path() {
            "/realms/staff/.well-known/openid-configuration" => {
                (200, json!({ "issuer": self.url, "jwks_uri": format!("{}/keys", self.url) }).to_string())
            }
            "/realms/staff/keys" => {
                self.fetches.set(self.fetches.get() + 1);
                self.fault.borrow().clone().unwrap_or((200, keys))
            }
            _ => (200, keys),
        };
        Response::builder()
            .status(status)
            .header("location", "/moved")
            .body(body.into())
            .expect("a valid response")
    }
}

fn pair(key: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[key; 32]).expect("a seed of 32 bytes")
}
