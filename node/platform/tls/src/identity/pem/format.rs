//! Detects the format of a certificate or key file, and names the command that converts an unsupported
//! one.

use super::blocks::Block;
use crate::identity::certificate;

/// The kind of data that a file is expected to hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Certificate,
    /// A private key.
    Key,
}

/// A format in which certificates and keys are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    Certificate,
    /// A certificate followed by OpenSSL trust settings, which restrict its uses.
    TrustedCertificate,
    Key,
    EncryptedKey,
    OpenSshKey,
    PublicKey,
    Request,
    Pkcs7,
    Pkcs12,
    /// Base64-encoded PEM, as in the `data` of a Kubernetes Secret.
    Encoded,
    Other,
}

impl Kind {
    /// Returns the name for use in an error message, without an article.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Certificate => "certificate",
            Self::Key => "private key",
        }
    }
}

impl Format {
    /// Returns the format of a file: that of the first block with a known label, or the one that its
    /// bytes indicate.
    pub(super) fn of(contents: &[u8], text: &str, blocks: &[Block<'_>]) -> Self {
        match blocks.iter().map(Self::of_block).find(|format| *format != Self::Other) {
            Some(format) => format,
            None if text.trim_start().starts_with(BEGIN_IN_BASE64) => Self::Encoded,
            None if contents.first() == Some(&SEQUENCE) => Self::of_der(contents),
            None => Self::Other,
        }
    }

    /// Returns the format that the label of a block indicates.
    pub(super) fn of_block(block: &Block<'_>) -> Self {
        match block.label {
            "CERTIFICATE" | "X509 CERTIFICATE" => Self::Certificate,
            "TRUSTED CERTIFICATE" => Self::TrustedCertificate,
            "ENCRYPTED PRIVATE KEY" => Self::EncryptedKey,
            "OPENSSH PRIVATE KEY" => Self::OpenSshKey,
            label if label.ends_with("PRIVATE KEY") && block.is_encrypted() => Self::EncryptedKey,
            label if label.ends_with("PRIVATE KEY") => Self::Key,
            label if label.ends_with("PUBLIC KEY") => Self::PublicKey,
            label if label.ends_with("CERTIFICATE REQUEST") => Self::Request,
            "PKCS7" | "PKCS #7 SIGNED DATA" | "CMS" => Self::Pkcs7,
            _ => Self::Other,
        }
    }

    /// Detects the format of DER data by the first element of the outer sequence.
    fn of_der(contents: &[u8]) -> Self {
        let length_bytes = contents.get(1).map_or(0, |length| length.saturating_sub(0x80));
        match contents.get(2 + usize::from(length_bytes)..) {
            Some([INTEGER, 1, 3, ..]) => Self::Pkcs12,
            Some([INTEGER, 1, 0 | 1, ..]) => Self::Key,
            Some([OBJECT_IDENTIFIER, ..]) => Self::Pkcs7,
            Some([SEQUENCE, ..]) if certificate::parse(contents).is_ok() => Self::Certificate,
            Some([SEQUENCE, _, OBJECT_IDENTIFIER, _, kind @ ..]) if kind.starts_with(PASSWORD_BASED) => {
                Self::EncryptedKey
            }
            _ => Self::Other,
        }
    }

    /// Returns whether this is a supported certificate format.
    pub(super) fn is_certificate(self) -> bool {
        matches!(self, Self::Certificate | Self::TrustedCertificate)
    }

    /// Returns the name for use in an error message, with an article.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Certificate => "a certificate",
            Self::TrustedCertificate => {
                "a certificate whose OpenSSL trust settings reject it for TLS servers"
            }
            Self::Key => "a private key",
            Self::EncryptedKey => "an encrypted private key, which a node cannot decrypt",
            Self::OpenSshKey => "a private key in OpenSSH format",
            Self::PublicKey => "a public key",
            Self::Request => "a certificate request",
            Self::Pkcs7 => "a PKCS #7 bundle (.p7b)",
            Self::Pkcs12 => "a PKCS #12 archive (.pfx, .p12)",
            Self::Encoded => "base64-encoded PEM",
            Self::Other => "other data",
        }
    }

    /// Returns advice for a file in this format that should hold data of the kind `expected`, if there is
    /// any beyond replacing the file.
    pub(super) fn remedy(self, expected: Kind) -> Option<&'static str> {
        use Kind::{Certificate, Key};
        Some(match (self, expected) {
            (Self::Certificate | Self::TrustedCertificate, Key)
            | (Self::Key | Self::EncryptedKey, Certificate) => {
                "check whether certificate and key are swapped"
            }
            (Self::TrustedCertificate, Certificate) => {
                "to trust it anyway, convert it with `openssl x509 -in FILE -out NEW`"
            }
            (Self::EncryptedKey, Key) => "decrypt it with `openssl pkey -in FILE -out NEW`",
            (Self::OpenSshKey, Key) => "convert a copy with `ssh-keygen -p -N '' -m PKCS8 -f COPY`",
            (Self::Request, _) => {
                "use the certificate that the authority issued for the request, and the request's key"
            }
            (Self::Pkcs7, _) => {
                "convert it with `openssl pkcs7 -print_certs -in FILE -out NEW` (`-inform der` if binary)"
            }
            (Self::Pkcs12, Certificate) => "convert it with `openssl pkcs12 -nokeys -in FILE -out NEW`",
            (Self::Pkcs12, Key) => "convert it with `openssl pkcs12 -nocerts -nodes -in FILE -out NEW`",
            (Self::Encoded, _) => "decode it with `base64 -d FILE > NEW`",
            _ => return None,
        })
    }
}

/// The beginning of `-----BEGIN` in base64.
const BEGIN_IN_BASE64: &str = "LS0tLS1CRUdJT";
const SEQUENCE: u8 = 0x30;
const INTEGER: u8 = 0x02;
const OBJECT_IDENTIFIER: u8 = 0x06;
/// The prefix 1.2.840.113549.1.5 of the PKCS #5 algorithms.
const PASSWORD_BASED: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 5];
