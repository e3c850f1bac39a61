//! The encodings of replies to calls between nodes.

use std::marker::PhantomData;

use bytes::Bytes;
use graticule_node_mesh::framing::AdminAnswer;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{CallError, CallRefusal};

/// The result of a call that has succeeded. Types that serde knows are sent as JSON with status 200.
pub trait Reply: Sized + 'static {
    fn into_answer(self) -> AdminAnswer;

    fn from_answer(answer: AdminAnswer) -> Result<Self, CallError>;
}

/// A reply that has only a status.
#[derive(Debug)]
pub struct Empty<const STATUS: u16>;

/// Bytes that the caller decodes, with status 200.
#[derive(Debug)]
pub struct Opaque(pub Bytes);

/// JSON that is too large for the control runtime. Encode and parse it on a background thread.
#[derive(Debug)]
pub struct LargeJson<T>(Bytes, PhantomData<fn() -> T>);

/// Returns the body of an answer with this status. Any other answer is a refusal.
pub fn body_of(answer: AdminAnswer, status: u16) -> Result<Bytes, CallError> {
    if answer.status == status { Ok(answer.body) } else { Err(CallRefusal::from_answer(&answer).into()) }
}

impl<T> LargeJson<T> {
    pub fn encode(value: &T) -> Self
    where
        T: Serialize,
    {
        // Serialization of the types of replies cannot fail.
        Self::from_encoded(serde_json::to_vec(value).unwrap_or_default())
    }

    pub fn from_encoded(json: impl Into<Bytes>) -> Self {
        Self(json.into(), PhantomData)
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub fn parse(&self) -> Result<T, CallError>
    where
        T: DeserializeOwned,
    {
        serde_json::from_slice(&self.0).map_err(|error| {
            // The message can quote a tenant's data.
            let reply = std::any::type_name::<T>();
            tracing::debug!(reply, column = error.column(), "cannot parse the reply of a peer");
            CallError::malformed(error)
        })
    }
}

impl<T: Serialize + DeserializeOwned + 'static> Reply for T {
    fn into_answer(self) -> AdminAnswer {
        LargeJson::encode(&self).into_answer()
    }

    fn from_answer(answer: AdminAnswer) -> Result<Self, CallError> {
        LargeJson::<T>::from_answer(answer)?.parse()
    }
}

impl<T: 'static> Reply for LargeJson<T> {
    fn into_answer(self) -> AdminAnswer {
        AdminAnswer { status: 200, body: self.0 }
    }

    fn from_answer(answer: AdminAnswer) -> Result<Self, CallError> {
        body_of(answer, 200).map(Self::from_encoded)
    }
}

impl<const STATUS: u16> Reply for Empty<STATUS> {
    fn into_answer(self) -> AdminAnswer {
        AdminAnswer { status: STATUS, body: Bytes::new() }
    }

    fn from_answer(answer: AdminAnswer) -> Result<Self, CallError> {
        body_of(answer, STATUS).map(|_| Self)
    }
}

impl Reply for Opaque {
    fn into_answer(self) -> AdminAnswer {
        AdminAnswer { status: 200, body: self.0 }
    }

    fn from_answer(answer: AdminAnswer) -> Result<Self, CallError> {
        body_of(answer, 200).map(Self)
    }
}
