//! Why a host gets no certificate, in a form that programs can act on.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Cause {
    pub code: ErrorCode,
    /// The HTTP status of the CA's response, or the one in its problem document.
    pub status: Option<u16>,
}

/// An error for people, with its cause for programs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Trouble {
    pub message: String,
    pub cause: Cause,
}

/// Who must act. Of the failures at several CAs, that of the greatest one is reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Actor {
    Ca,
    Fleet,
    Customer,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ErrorCode {
    CaUnavailable,
    CaRateLimited,
    CaSlow,
    CaUntrusted,
    WrongDirectory,
    CaNotAgreed,
    AccountRefused,
    OrderRefused,
    FleetUnreachable,
    NoNameServer,
    NoOrderer,
    ClockWrong,
    NameUnresolved,
    PointsElsewhere,
    NamesOtherTenant,
    DnsBroken,
    CaaForbids,
    NameRejected,
    /// Also stands for the codes of later releases.
    #[serde(other)]
    CaError,
}

impl ErrorCode {
    /// Returns the code as the API shows it, which never changes.
    pub fn label(self) -> &'static str {
        self.entry().0
    }

    pub fn actor(self) -> Actor {
        self.entry().1
    }

    fn entry(self) -> (&'static str, Actor) {
        match self {
            Self::CaUnavailable => ("ca-unavailable", Actor::Ca),
            Self::CaRateLimited => ("ca-rate-limited", Actor::Ca),
            Self::CaSlow => ("ca-slow", Actor::Ca),
            Self::CaError => ("ca-error", Actor::Ca),
            Self::CaUntrusted => ("ca-untrusted", Actor::Fleet),
            Self::WrongDirectory => ("wrong-directory", Actor::Fleet),
            Self::CaNotAgreed => ("ca-not-agreed", Actor::Fleet),
            Self::AccountRefused => ("account-refused", Actor::Fleet),
            Self::OrderRefused => ("order-refused", Actor::Fleet),
            Self::FleetUnreachable => ("fleet-unreachable", Actor::Fleet),
            Self::NoNameServer => ("no-name-server", Actor::Fleet),
            Self::NoOrderer => ("no-orderer", Actor::Fleet),
            Self::ClockWrong => ("clock-wrong", Actor::Fleet),
            Self::NameUnresolved => ("name-unresolved", Actor::Customer),
            Self::PointsElsewhere => ("points-elsewhere", Actor::Customer),
            Self::NamesOtherTenant => ("names-other-tenant", Actor::Customer),
            Self::DnsBroken => ("dns-broken", Actor::Customer),
            Self::CaaForbids => ("caa-forbids", Actor::Customer),
            Self::NameRejected => ("name-rejected", Actor::Customer),
        }
    }
}

impl From<ErrorCode> for Cause {
    fn from(code: ErrorCode) -> Self {
        Self { code, status: None }
    }
}
