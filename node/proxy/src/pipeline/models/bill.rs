//! Charges a request for what providers have done, however it ends.

use std::rc::Rc;
use std::sync::Arc;

use graticule_node_base::Revocation;
use graticule_node_base::cost::{Cost, Prices};
use graticule_node_base::model::Tokens;
use graticule_node_http::headers::Headers;
use graticule_node_models::ModelMeter;
use graticule_node_models_core::ResponseReader;
use graticule_node_policy::policy::ModelTarget;
use graticule_node_telemetry_core::access_log::CallResult;

use super::token_account::TokenAccount;
use crate::body::Traffic;
use crate::gateway::{CallLog, RevocationSignal};

/// The charges of one request to a model, for the tokens and cost of all its attempts.
///
/// Dropping it charges the attempt in progress, such as that of a client that has disconnected. Without one, the reservation
/// is refunded.
pub(super) struct Bill {
    account: Option<TokenAccount>,
    pub(super) attempt: Option<Attempt>,
    signal: Rc<RevocationSignal>,
    /// `None` if this node logs no requests.
    pub(super) calls: Option<Rc<CallLog>>,
}

/// A request that one target is working on.
pub(super) struct Attempt {
    pub(super) target: ModelTarget,
    /// As of the beginning of the request.
    pub(super) prices: Option<Prices>,
    pub(super) meter: Arc<ModelMeter>,
    pub(super) reader: ResponseReader,
    /// Shows whether the prompt has left, or still waits for a connection.
    pub(super) upload: Option<Traffic>,
}

impl Bill {
    pub(super) fn new(
        account: TokenAccount,
        signal: Rc<RevocationSignal>,
        calls: Option<Rc<CallLog>>,
    ) -> Self {
        Self { account: Some(account), attempt: None, signal, calls }
    }

    pub(super) fn add_budget_headers(&self, response: &mut Headers) {
        if let Some(account) = &self.account {
            response.append_all(account.headers());
        }
    }

    /// Ends an attempt of which the client gets nothing. It is free unless the provider has generated something.
    pub(super) fn abandon(&mut self, has_answered: bool) {
        let Some(attempt) = self.attempt.take() else { return };
        let tokens = attempt.reader.tokens();
        match &self.account {
            Some(account) if has_answered && (tokens.output > 0 || !tokens.is_estimated) => {
                let cost = attempt.count(&tokens);
                account.charge_attempt(
                    attempt.target.provider.as_str(),
                    &attempt.target.model,
                    &tokens,
                    cost,
                );
                self.log(&attempt, CallResult::Failed, tokens, cost);
            }
            _ => self.log(&attempt, CallResult::Failed, Tokens::default(), attempt.prices.map(|_| Cost(0))),
        }
    }

    pub(super) fn settle(&mut self) {
        if let Some((attempt, mut account)) =
            self.attempt.take().filter(Attempt::is_sent).zip(self.account.take())
        {
            if self.signal.objection() == Some(Revocation::Residency) {
                account.forget_consumer();
            }
            let tokens = attempt.reader.tokens();
            let cost = attempt.count(&tokens);
            account.settle(attempt.target.provider.as_str(), &attempt.target.model, &tokens, cost);
            let result =
                if attempt.reader.is_complete() { CallResult::Complete } else { CallResult::Incomplete };
            self.log(&attempt, result, tokens, cost);
        }
    }

    fn log(&self, attempt: &Attempt, result: CallResult, tokens: Tokens, cost: Option<Cost>) {
        if let Some(calls) = &self.calls {
            calls.end_call(&attempt.target, result, tokens, cost);
        }
    }
}

impl Drop for Bill {
    fn drop(&mut self) {
        self.settle();
    }
}

impl Attempt {
    fn is_sent(&self) -> bool {
        self.reader.has_begun() || self.upload.as_ref().is_none_or(|upload| upload.up() > 0)
    }

    /// Adds the tokens to the metrics, and returns their cost.
    fn count(&self, tokens: &Tokens) -> Option<Cost> {
        let cost = self.prices.map(|prices| prices.cost(tokens));
        self.meter.count_tokens(tokens, cost);
        cost
    }
}
