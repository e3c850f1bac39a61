//! ACME orders, each with one host name and one authorization.

use serde_json::{Value as Json, json};

use super::problem::Problem;
use super::{ChallengeKind, url};

#[derive(Debug, Default)]
pub(super) struct Orders(Vec<Order>);

#[derive(Debug)]
pub(super) struct Order {
    pub(super) number: usize,
    pub(super) account: usize,
    pub(super) host: String,
    pub(super) authorization: Authorization,
    /// The certificate chain in PEM format, once it is issued.
    pub(super) chain: Option<String>,
}

#[derive(Debug, Clone)]
pub(super) enum Authorization {
    Pending,
    Processing(ChallengeKind),
    Valid(ChallengeKind),
    Invalid(ChallengeKind, Problem),
}

impl Orders {
    /// Creates an order. It needs no challenge if the account has passed one for the same name.
    pub(super) fn create(&mut self, account: usize, host: &str) -> &Order {
        let earlier = self
            .0
            .iter()
            .find(|order| order.account == account && order.host == host && order.is_authorized());
        let authorization = earlier.map_or(Authorization::Pending, |order| order.authorization.clone());
        let number = self.0.len();
        self.0.push(Order { number, account, host: host.to_owned(), authorization, chain: None });
        &self.0[number]
    }

    pub(super) fn get(&mut self, account: usize, number: Option<usize>) -> Result<&mut Order, Problem> {
        let order = number.and_then(|number| self.0.get_mut(number)).filter(|order| order.account == account);
        order.ok_or_else(|| Problem::unauthorized("the account has no such order"))
    }

    pub(super) fn validated(&mut self, number: usize, kind: ChallengeKind, result: Result<(), Problem>) {
        self.0[number].authorization = match result {
            Ok(()) => Authorization::Valid(kind),
            Err(problem) => Authorization::Invalid(kind, problem),
        };
    }

    pub(super) fn count(&self, host: &str) -> usize {
        self.0.iter().filter(|order| order.host == host).count()
    }
}

impl Order {
    pub(super) fn is_authorized(&self) -> bool {
        matches!(self.authorization, Authorization::Valid(_))
    }

    pub(super) fn token(&self) -> String {
        format!("{:043}", self.number)
    }

    pub(super) fn url(&self, resource: &str) -> String {
        url(&format!("/{resource}/{}", self.number))
    }

    pub(super) fn json(&self) -> Json {
        let status = match self.authorization {
            Authorization::Pending | Authorization::Processing(_) => "pending",
            Authorization::Valid(_) if self.chain.is_none() => "ready",
            Authorization::Valid(_) => "valid",
            Authorization::Invalid(..) => "invalid",
        };
        json!({
            "status": status,
            "identifiers": [{ "type": "dns", "value": self.host }],
            "authorizations": [self.url("authorization")],
            "finalize": self.url("finalize"),
            "certificate": self.chain.is_some().then(|| self.url("certificate")),
        })
    }

    pub(super) fn authorization_json(&self) -> Json {
        let (status, kinds) = match self.authorization {
            Authorization::Pending => {
                ("pending", vec![ChallengeKind::Http, ChallengeKind::TlsAlpn, ChallengeKind::Dns])
            }
            Authorization::Processing(kind) => ("pending", vec![kind]),
            Authorization::Valid(kind) => ("valid", vec![kind]),
            Authorization::Invalid(kind, _) => ("invalid", vec![kind]),
        };
        let challenges: Vec<_> = kinds.into_iter().map(|kind| self.challenge_json(kind)).collect();
        json!({ "status": status, "identifier": { "type": "dns", "value": self.host }, "challenges": challenges })
    }

    pub(super) fn challenge_json(&self, kind: ChallengeKind) -> Json {
        let (status, error) = match &self.authorization {
            Authorization::Pending => ("pending", None),
            Authorization::Processing(_) => ("processing", None),
            Authorization::Valid(_) => ("valid", None),
            Authorization::Invalid(_, problem) => ("invalid", Some(problem.json())),
        };
        let name = kind.name();
        json!({ "type": name, "url": self.url(name), "token": self.token(), "status": status, "error": error })
    }
}
