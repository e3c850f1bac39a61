//! The fatal alerts with which a TLS server ends a connection.

use std::fmt;

/// The code of an alert (RFC 8446, section 6).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TlsAlert(pub u8);

impl TlsAlert {
    /// Returns whether the server has refused the client's certificate, or its lack of one.
    pub fn is_about_certificate(self) -> bool {
        matches!(self.0, 42..=46 | 48 | 116)
    }
}

impl fmt::Display for TlsAlert {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self.0 {
            40 => "handshake_failure",
            42 => "bad_certificate",
            43 => "unsupported_certificate",
            44 => "certificate_revoked",
            45 => "certificate_expired",
            46 => "certificate_unknown",
            48 => "unknown_ca",
            49 => "access_denied",
            51 => "decrypt_error",
            70 => "protocol_version",
            80 => "internal_error",
            112 => "unrecognized_name",
            116 => "certificate_required",
            120 => "no_application_protocol",
            code => &code.to_string(),
        };
        let advice = if self.is_about_certificate() { "; check the client certificate" } else { "" };
        write!(f, "received the TLS alert {name}{advice}")
    }
}
