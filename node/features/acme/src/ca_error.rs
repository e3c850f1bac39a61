//! What a failed request to a CA means: who must act, and whether to ask again.

use std::fmt::Display;

use graticule_node_acme_core::{Cause, ErrorCode, Failure, Setback, Trouble};
use http::StatusCode;
use instant_acme::{Error, Problem};

use super::transport::{Fault, LastResponse};

#[derive(Debug, Clone)]
pub(super) struct CaError {
    pub(super) failure: Failure,
    pub(super) cause: Cause,
    /// One line of limited length.
    pub(super) text: String,
    /// The type of the CA's problem document, without the prefix of RFC 8555.
    pub(super) problem: Option<String>,
    pub(super) retry_after_s: Option<u64>,
    pub(super) recovery: Recovery,
}

/// How an order gets past an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Recovery {
    /// The request can be repeated at once.
    Repeat,
    /// The order can continue in a later attempt.
    Resume,
    /// The CA has refused the request, and will probably do so again.
    Unlikely,
    /// The order has ended.
    Impossible,
}

impl CaError {
    /// Returns an error that is not about a response.
    pub(super) fn new(code: ErrorCode, failure: Failure, recovery: Recovery, text: impl Display) -> Self {
        let text = text.to_string().replace(char::is_control, " ").chars().take(TEXT_CHARS_MAX).collect();
        Self { failure, cause: code.into(), text, problem: None, retry_after_s: None, recovery }
    }

    /// Interprets an error of the library by the response that has caused it.
    pub(super) fn of(error: &Error, last: &LastResponse) -> Self {
        use {ErrorCode as Code, Failure as F, Recovery as R};
        let Some(status) = last.status else {
            return match last.fault {
                Some(Fault::Untrusted) => Self::new(Code::CaUntrusted, F::Unavailable, R::Resume, error),
                Some(Fault::Timeout) => Self::new(Code::CaUnavailable, F::Unavailable, R::Resume, error),
                _ => Self::new(Code::CaUnavailable, F::Unavailable, R::Repeat, error),
            };
        };
        let problem = match error {
            Error::Api(problem) if status.is_success() => return Self::of_order(problem),
            Error::Api(problem) => kind(problem),
            _ => None,
        };
        let pause = last.retry_after_s.map(|retry_after_s| F::RateLimited { retry_after_s });
        let (code, failure, recovery) = match problem {
            _ if status.is_server_error() || status == StatusCode::REQUEST_TIMEOUT => {
                (Code::CaUnavailable, pause.unwrap_or(F::Unavailable), R::Repeat)
            }
            _ if status == StatusCode::TOO_MANY_REQUESTS || problem == Some("rateLimited") => match pause {
                Some(pause) => (Code::CaRateLimited, pause, R::Repeat),
                None => {
                    (Code::CaRateLimited, F::RateLimited { retry_after_s: RETRY_AFTER_DEFAULT_S }, R::Resume)
                }
            },
            _ if last.fault == Some(Fault::NoDirectory) => (Code::WrongDirectory, F::Unavailable, R::Resume),
            Some("badNonce" | "orderNotReady") => (Code::CaError, F::Unavailable, R::Repeat),
            Some("accountDoesNotExist" | "externalAccountRequired" | "userActionRequired") => {
                (Code::AccountRefused, F::Other, R::Unlikely)
            }
            _ if status.is_success() && matches!(error, Error::Json(_)) => {
                (Code::CaError, F::Unavailable, R::Repeat)
            }
            _ if status == StatusCode::NOT_FOUND || !status.is_client_error() => {
                (Code::CaError, F::Other, R::Unlikely)
            }
            _ => (problem.and_then(code_of_name).unwrap_or(Code::OrderRefused), F::Other, R::Unlikely),
        };
        let text = match error {
            Error::Json(_) | Error::Str(_) if !status.is_success() => {
                "the response has no problem document".to_owned()
            }
            Error::Api(problem) => described(problem),
            _ => error.to_string(),
        };
        Self {
            cause: Cause { code, status: Some(status.as_u16()) },
            problem: problem.map(str::to_owned),
            retry_after_s: last.retry_after_s,
            ..Self::new(code, failure, recovery, text)
        }
    }

    /// Interprets the problem in a challenge or an order. Unless it names a cause, the failure is
    /// [`Failure::Challenge`], and it is for the caller to find out whether the name leads elsewhere.
    pub(super) fn of_order(problem: &Problem) -> Self {
        let (code, failure) = match kind(problem) {
            Some("serverInternal") => (ErrorCode::CaError, Failure::Other),
            Some("rateLimited") => {
                (ErrorCode::CaRateLimited, Failure::RateLimited { retry_after_s: RETRY_AFTER_DEFAULT_S })
            }
            Some("badCSR" | "badPublicKey") => (ErrorCode::OrderRefused, Failure::Other),
            Some("dns") => (ErrorCode::DnsBroken, Failure::Challenge),
            kind => match kind.and_then(code_of_name) {
                Some(code) => (code, Failure::Other),
                None => (ErrorCode::FleetUnreachable, Failure::Challenge),
            },
        };
        let error = Self::new(code, failure, Recovery::Impossible, described(problem));
        Self { cause: Cause { code, status: problem.status }, ..error }
    }

    /// Returns the error with which the CA has last refused an account.
    pub(super) fn repeating(Trouble { message, cause }: Trouble, directory: &str) -> Self {
        let text = message.strip_prefix(&prefix(directory, cause)).unwrap_or(&message);
        Self { cause, ..Self::new(cause.code, Failure::NoAccount, Recovery::Unlikely, text) }
    }

    pub(super) fn is(&self, problem: &str) -> bool {
        self.problem.as_deref() == Some(problem)
    }

    pub(super) fn trouble(&self, directory: &str) -> Trouble {
        let message =
            if self.text.is_empty() { String::new() } else { prefix(directory, self.cause) + &self.text };
        Trouble { message, cause: self.cause }
    }

    pub(super) fn setback(&self, directory: &str) -> Setback {
        let Trouble { message, cause } = self.trouble(directory);
        Setback { directory: directory.to_owned(), failure: self.failure, cause, message }
    }
}

fn prefix(directory: &str, cause: Cause) -> String {
    cause.status.map_or_else(|| format!("{directory}: "), |status| format!("{directory}: HTTP {status}: "))
}

fn kind(problem: &Problem) -> Option<&str> {
    problem.r#type.as_deref()?.strip_prefix("urn:ietf:params:acme:error:")
}

/// Returns the code of a problem that only the owner of the name can solve.
fn code_of_name(kind: &str) -> Option<ErrorCode> {
    match kind {
        "caa" => Some(ErrorCode::CaaForbids),
        "dns" => Some(ErrorCode::DnsBroken),
        "rejectedIdentifier" | "unsupportedIdentifier" => Some(ErrorCode::NameRejected),
        _ => None,
    }
}

fn described(problem: &Problem) -> String {
    if problem.detail.is_none() && problem.r#type.is_none() {
        return "the CA gives no reason".to_owned();
    }
    let text = problem.to_string();
    text.strip_prefix("API error: ").map_or_else(|| text.clone(), str::to_owned)
}

const RETRY_AFTER_DEFAULT_S: u64 = 600;
const TEXT_CHARS_MAX: usize = 400;
