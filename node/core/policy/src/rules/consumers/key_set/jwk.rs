//! Reads one JSON Web Key as issuers publish it, which often differs from what RFC 7518 demands.

use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ParsedPublicKey, VerificationAlgorithm,
};
use base64::Engine;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind};
use serde_json::Value;
use x509_parser::public_key::PublicKey as CertifiedKey;

/// A key that can verify signatures.
#[derive(Debug, Clone)]
pub(super) struct Jwk {
    /// The algorithms that fit the key. A token cannot select any other.
    pub(super) algorithms: Vec<Algorithm>,
    pub(super) key: DecodingKey,
    /// The `iss` of the tokens that it may sign, as Microsoft Entra ID states it.
    pub(super) issuer: Option<Box<str>>,
}

/// Why a key cannot verify signatures.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum KeyFault {
    /// It is meant for encryption.
    #[error("its `use` or `key_ops` is not for signatures")]
    Purpose,
    /// Its type or curve is not supported.
    #[error("it is not a key for RSA, P-256, P-384 or Ed25519")]
    Type,
    /// Its algorithm is not supported, or is that of another type.
    #[error("its `alg` is not supported, or does not fit the key")]
    Algorithm,
    /// Its modulus is too short or too long.
    #[error("it has {0} bits, but RSA keys need 2048 to 8192")]
    ModulusBits(usize),
    /// The member with this name is unusable.
    #[error("its `{0}` is missing or invalid")]
    Member(&'static str),
    /// Its coordinates are not those of a point on its curve.
    #[error("it is not a point on its curve")]
    Point,
}

/// A public key, with the algorithms for its type.
type TypedKey = (DecodingKey, &'static [Algorithm]);

/// An elliptic curve.
struct Curve {
    coordinate_bytes: usize,
    verification: &'static dyn VerificationAlgorithm,
    algorithms: &'static [Algorithm],
}

impl Jwk {
    /// Reads a key from its numbers, or from its certificate if it has none.
    pub(super) fn read(written: &Value) -> Result<Self, KeyFault> {
        if !is_for_signatures(written) {
            return Err(KeyFault::Purpose);
        }
        let has_numbers = member(written, "n").or_else(|| member(written, "x")).is_some();
        let (key, fitting) = match member(written, "x5c") {
            Some(chain) if !has_numbers => from_certificate(chain.get(0).unwrap_or(chain))?,
            _ => from_numbers(written)?,
        };
        let algorithms = match member(written, "alg") {
            None => fitting.to_vec(),
            Some(name) => {
                let named = name.as_str().and_then(accepted_algorithm);
                vec![named.filter(|named| fitting.contains(named)).ok_or(KeyFault::Algorithm)?]
            }
        };
        Ok(Self {
            algorithms,
            key,
            issuer: member(written, "issuer").and_then(Value::as_str).map(Into::into),
        })
    }

    /// Returns its point or modulus.
    pub(super) fn public_key(&self) -> &[u8] {
        match self.key.kind() {
            DecodingKeyKind::SecretOrDer(bytes) | DecodingKeyKind::RsaModulusExponent { n: bytes, .. } => {
                bytes
            }
        }
    }
}

/// Returns the algorithm with this name, unless it is `none` or uses a shared secret.
pub(super) fn accepted_algorithm(name: &str) -> Option<Algorithm> {
    let algorithm = if name == "Ed25519" { Algorithm::EdDSA } else { name.parse().ok()? };
    let is_curve = matches!(algorithm, Algorithm::ES256 | Algorithm::ES384 | Algorithm::EdDSA);
    (is_curve || RSA.contains(&algorithm)).then_some(algorithm)
}

/// Returns a member, unless it is one of the values that serializers write for a field that is not set.
fn member<'k>(key: &'k Value, name: &str) -> Option<&'k Value> {
    key.get(name).filter(|value| match value {
        Value::Null => false,
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        _ => true,
    })
}

fn is_for_signatures(key: &Value) -> bool {
    let is_signature =
        |purpose: &Value| purpose.as_str().is_some_and(|text| text.eq_ignore_ascii_case("sig"));
    // Issuers that derive the public key from the private one leave `sign` in it.
    let has_signature = |operations: &Value| {
        let operations = operations.as_array().map_or(std::slice::from_ref(operations), Vec::as_slice);
        operations.iter().any(|operation| operation == "verify" || operation == "sign")
    };
    member(key, "use").is_none_or(is_signature) && member(key, "key_ops").is_none_or(has_signature)
}

fn from_numbers(key: &Value) -> Result<TypedKey, KeyFault> {
    let parameter = |name| key.get(name).and_then(Value::as_str).unwrap_or_default().to_ascii_uppercase();
    let number = |name| member(key, name).and_then(decode).ok_or(KeyFault::Member(name));
    match (parameter("kty").as_str(), parameter("crv").as_str()) {
        ("RSA", _) => rsa(&number("n")?, &number("e")?),
        ("EC", "P-256") => P256.key_at(&number("x")?, &number("y")?),
        ("EC", "P-384") => P384.key_at(&number("x")?, &number("y")?),
        ("OKP", "ED25519") => ed25519(&number("x")?),
        _ => Err(KeyFault::Type),
    }
}

/// Reads the key of a certificate. The key set vouches for it, so its issuer and dates do not matter.
fn from_certificate(written: &Value) -> Result<TypedKey, KeyFault> {
    const INVALID: KeyFault = KeyFault::Member("x5c");
    let der = decode(written).ok_or(INVALID)?;
    let (_, certificate) = x509_parser::parse_x509_certificate(&der).map_err(|_| INVALID)?;
    let info = certificate.public_key();
    let curve = info.algorithm.parameters.as_ref().and_then(|parameters| parameters.as_oid().ok());
    match (info.parsed().map_err(|_| INVALID)?, curve.map(|curve| curve.to_id_string()).as_deref()) {
        (CertifiedKey::RSA(key), _) => rsa(key.modulus, key.exponent),
        (CertifiedKey::EC(point), Some(P256_OID)) => P256.key(point.data()),
        (CertifiedKey::EC(point), Some(P384_OID)) => P384.key(point.data()),
        _ if info.algorithm.algorithm.to_id_string() == ED25519_OID => ed25519(&info.subject_public_key.data),
        _ => Err(KeyFault::Type),
    }
}

fn rsa(modulus: &[u8], exponent: &[u8]) -> Result<TypedKey, KeyFault> {
    let modulus = without_leading_zeros(modulus);
    let exponent = without_leading_zeros(exponent);
    let is_odd = |number: &[u8]| number.last().is_some_and(|last| last % 2 == 1);
    let bits = modulus.first().map_or(0, |first| modulus.len() * 8 - first.leading_zeros() as usize);
    if !RSA_MODULUS_BITS.contains(&bits) {
        Err(KeyFault::ModulusBits(bits))
    } else if !is_odd(modulus) {
        Err(KeyFault::Member("n"))
    } else if !is_odd(exponent) || exponent == [1] || exponent.len() > RSA_EXPONENT_BYTES_MAX {
        Err(KeyFault::Member("e"))
    } else {
        Ok((DecodingKey::from_rsa_raw_components(modulus, exponent), &RSA))
    }
}

fn ed25519(key: &[u8]) -> Result<TypedKey, KeyFault> {
    if key.len() != ED25519_BYTES {
        return Err(KeyFault::Point);
    }
    Ok((DecodingKey::from_ed_der(key), &[Algorithm::EdDSA]))
}

impl Curve {
    /// Returns the key with these coordinates, which may have too few or too many leading zeros.
    fn key_at(&self, x: &[u8], y: &[u8]) -> Result<TypedKey, KeyFault> {
        let mut point = vec![UNCOMPRESSED_POINT];
        for coordinate in [x, y].map(without_leading_zeros) {
            let zeros = self.coordinate_bytes.checked_sub(coordinate.len()).ok_or(KeyFault::Point)?;
            point.extend(std::iter::repeat_n(0, zeros));
            point.extend_from_slice(coordinate);
        }
        self.key(&point)
    }

    /// Returns the key with a point in the encoding of SEC 1.
    fn key(&self, point: &[u8]) -> Result<TypedKey, KeyFault> {
        ParsedPublicKey::new(self.verification, point).map_err(|_| KeyFault::Point)?;
        Ok((DecodingKey::from_ec_der(point), self.algorithms))
    }
}

/// Decodes base64 in either alphabet, with or without padding and line breaks.
fn decode(written: &Value) -> Option<Vec<u8>> {
    let digits = written.as_str()?.bytes().filter(|digit| !digit.is_ascii_whitespace());
    let url_safe = digits.map(|digit| match digit {
        b'+' => b'-',
        b'/' => b'_',
        other => other,
    });
    LENIENT_BASE64.decode(url_safe.collect::<Vec<_>>()).ok()
}

fn without_leading_zeros(number: &[u8]) -> &[u8] {
    &number[number.iter().take_while(|byte| **byte == 0).count()..]
}

const RSA: [Algorithm; 6] = [
    Algorithm::RS256,
    Algorithm::RS384,
    Algorithm::RS512,
    Algorithm::PS256,
    Algorithm::PS384,
    Algorithm::PS512,
];
const RSA_MODULUS_BITS: std::ops::RangeInclusive<usize> = 2_048..=8_192;
const RSA_EXPONENT_BYTES_MAX: usize = 5;
const P256: Curve =
    Curve { coordinate_bytes: 32, verification: &ECDSA_P256_SHA256_FIXED, algorithms: &[Algorithm::ES256] };
const P384: Curve =
    Curve { coordinate_bytes: 48, verification: &ECDSA_P384_SHA384_FIXED, algorithms: &[Algorithm::ES384] };
const UNCOMPRESSED_POINT: u8 = 4;
const ED25519_BYTES: usize = 32;
const P256_OID: &str = "1.2.840.10045.3.1.7";
const P384_OID: &str = "1.3.132.0.34";
const ED25519_OID: &str = "1.3.101.112";
const LENIENT_BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::URL_SAFE,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);
