//! Creates an account. One with an external account binding is found again if the CA's response is lost, because the CA
//! may accept that binding only once.

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode, header};
use instant_acme::{
    Account, AccountCredentials, BodyWrapper, BytesResponse, Error, HttpClient, Key, NewAccount, Problem,
};
use parking_lot::Mutex;
use rustls::pki_types::PrivatePkcs8KeyDer;

use super::session::Session;
use super::transport::Transport;

type Created = (Account, AccountCredentials);

impl Session<'_> {
    /// Makes one attempt.
    pub(super) async fn create_account(&self, new: &NewAccount<'_>) -> Result<Created, Error> {
        let directory = self.directory().to_owned();
        let Some(binding) = &self.authority.binding else {
            let builder = Account::builder_with_http(Box::new(self.transport.clone()));
            return builder.create(new, directory, None).await;
        };
        let created = if let Some(found) = Box::pin(self.find_unconfirmed()).await? {
            found
        } else {
            let saver = KeySaver { transport: self.transport.clone(), hidden: Arc::default() };
            let builder = Account::builder_with_http(Box::new(saver.clone()));
            let (account, credentials) = builder.create(new, directory, Some(&binding.key)).await?;
            if let Some(error) = saver.hidden.lock().take() {
                self.ca.unconfirmed_key.replace(Some(credentials.private_key().clone_key()));
                return Err(error);
            }
            (account, credentials)
        };
        self.ca.unconfirmed_key.replace(None);
        Ok(created)
    }

    /// Asks for the account of the last attempt with an unknown result (RFC 8555, section 7.3.1).
    async fn find_unconfirmed(&self) -> Result<Option<Created>, Error> {
        let Some(der) = self.ca.unconfirmed_key.borrow().as_ref().map(PrivatePkcs8KeyDer::clone_key) else {
            return Ok(None);
        };
        let key = (Key::from_pkcs8_der(der.clone_key())?, der.into());
        let builder = Account::builder_with_http(Box::new(self.transport.clone()));
        let error = match builder.from_key(key, self.directory().to_owned()).await {
            Ok(found) => return Ok(Some(found)),
            Err(error) => error,
        };
        let is_refusal =
            |status: StatusCode| status.is_client_error() && status != StatusCode::TOO_MANY_REQUESTS;
        if self.transport.last_response().status.is_some_and(is_refusal) { Ok(None) } else { Err(error) }
    }
}

/// The library makes the key itself, and returns it only after a success. So this reports one if the result is unknown.
#[derive(Clone)]
struct KeySaver {
    transport: Transport,
    /// The error that it has not reported.
    hidden: Arc<Mutex<Option<Error>>>,
}

impl HttpClient for KeySaver {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let is_creation = request.method() == Method::POST;
        let responding = self.transport.request(request);
        let Self { transport, hidden } = self.clone();
        Box::pin(async move {
            let error = match responding.await {
                Ok(response) if is_creation && response.parts.status.is_server_error() => {
                    serde_json::from_slice::<Problem>(&transport.last_response().body)
                        .map_or_else(Error::Json, Error::Api)
                }
                Err(error) if is_creation => error,
                result => return result,
            };
            *hidden.lock() = Some(error);
            let (parts, ()) = Response::builder().header(header::LOCATION, "unknown").body(())?.into_parts();
            Ok(BytesResponse { parts, body: Box::new(Bytes::new()) })
        })
    }
}
