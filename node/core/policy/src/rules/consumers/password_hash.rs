//! The password hashes that `htpasswd` and `openssl passwd` write.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest, Md5};
use sha_crypt::{Params, PasswordVerifier, ShaCrypt};

/// A well-formed hash whose cost is within the limits.
#[derive(Clone, PartialEq, Eq)]
pub struct PasswordHash {
    scheme: Scheme,
    text: Arc<str>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scheme {
    Bcrypt,
    /// With the prefix that is part of its input.
    Md5Crypt(&'static str),
    ShaCrypt,
    /// The digest in Base64, followed by the salt if there is one.
    Sha1,
}

/// Why a user's entry is refused. No message quotes it, because it may contain a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PasswordError {
    #[error("expected `USER:HASH`, as `htpasswd -nB USER` prints it")]
    NoUser,
    #[error("expected a hash of bcrypt, apr1, SHA-1 or SHA-crypt; `htpasswd -nB USER` prints one")]
    UnknownScheme,
    #[error("the hash is incomplete or malformed; a shell may have replaced the parts after `$`")]
    Malformed,
    #[error("the hash is too slow: at most cost {COST_MAX} of bcrypt, or {ROUNDS_MAX} rounds of SHA-crypt")]
    TooSlow,
}

impl PasswordHash {
    /// The time of SHA-crypt grows with the length of the password.
    pub const PASSWORD_BYTES_MAX: usize = 256;

    /// Returns whether it is the hash of `password`. This can take a second, so workers must not call it.
    pub fn is_of(&self, password: &[u8]) -> bool {
        let text = &*self.text;
        match self.scheme {
            Scheme::Bcrypt => bcrypt::verify(password, text).unwrap_or(false),
            Scheme::ShaCrypt => ShaCrypt::default().verify_password(password, text).is_ok(),
            Scheme::Md5Crypt(prefix) => text[prefix.len()..].split_once('$').is_some_and(|(salt, sum)| {
                is_equal(&md5_crypt(password, prefix.as_bytes(), salt.as_bytes()), sum.as_bytes())
            }),
            Scheme::Sha1 => sha1_bytes(text).is_some_and(|bytes| {
                let (sum, salt) = bytes.split_at(SHA1_BYTES);
                is_equal(digest(&SHA1_FOR_LEGACY_USE_ONLY, &[password, salt].concat()).as_ref(), sum)
            }),
        }
    }

    pub fn as_str(&self) -> &str {
        &self.text
    }
}

impl FromStr for PasswordHash {
    type Err = PasswordError;

    fn from_str(text: &str) -> Result<Self, PasswordError> {
        let fields: Vec<_> = text.split('$').collect();
        let scheme = match fields[..] {
            ["", "2a" | "2b" | "2y", ..] => bcrypt_scheme(text)?,
            ["", "apr1", salt, sum] if salt.len() <= 8 && is_sum(sum, 22) => Scheme::Md5Crypt("$apr1$"),
            ["", "1", salt, sum] if salt.len() <= 8 && is_sum(sum, 22) => Scheme::Md5Crypt("$1$"),
            ["", "5", ref rest @ ..] => sha_crypt_scheme(rest, 43)?,
            ["", "6", ref rest @ ..] => sha_crypt_scheme(rest, 86)?,
            ["", "apr1" | "1", ..] => return Err(PasswordError::Malformed),
            _ if text.starts_with("{SHA}") || text.starts_with("{SSHA}") => {
                sha1_bytes(text).map(|_| Scheme::Sha1).ok_or(PasswordError::Malformed)?
            }
            _ => return Err(PasswordError::UnknownScheme),
        };
        Ok(Self { scheme, text: text.into() })
    }
}

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PasswordHash").field("scheme", &self.scheme).finish_non_exhaustive()
    }
}

fn bcrypt_scheme(text: &str) -> Result<Scheme, PasswordError> {
    match text.parse::<bcrypt::HashParts>().map(|parts| parts.get_cost()) {
        Ok(COST_MIN..=COST_MAX) => Ok(Scheme::Bcrypt),
        Ok(cost) if cost > COST_MAX => Err(PasswordError::TooSlow),
        _ => Err(PasswordError::Malformed),
    }
}

/// Checks the fields after the number of the algorithm.
fn sha_crypt_scheme(fields: &[&str], sum_length: usize) -> Result<Scheme, PasswordError> {
    let (rounds, salt, sum) = match *fields {
        [salt, sum] => (Some(Params::RECOMMENDED_ROUNDS), salt, sum),
        [rounds, salt, sum] => {
            (rounds.strip_prefix("rounds=").and_then(|count| count.parse().ok()), salt, sum)
        }
        _ => return Err(PasswordError::Malformed),
    };
    let is_salt = |byte: u8| byte.is_ascii_alphanumeric() || b"./+-".contains(&byte);
    let is_complete = (1..=16).contains(&salt.len()) && salt.bytes().all(is_salt) && is_sum(sum, sum_length);
    match rounds {
        Some(rounds) if rounds > ROUNDS_MAX => Err(PasswordError::TooSlow),
        Some(rounds) if rounds >= Params::ROUNDS_MIN && is_complete => Ok(Scheme::ShaCrypt),
        _ => Err(PasswordError::Malformed),
    }
}

fn is_sum(text: &str, length: usize) -> bool {
    text.len() == length && text.bytes().all(|byte| ALPHABET.contains(&byte))
}

fn sha1_bytes(text: &str) -> Option<Vec<u8>> {
    let bytes = STANDARD.decode(text.split_once('}')?.1).ok()?;
    (SHA1_BYTES..=SHA1_BYTES + SALT_BYTES_MAX).contains(&bytes.len()).then_some(bytes)
}

fn is_equal(one: &[u8], other: &[u8]) -> bool {
    verify_slices_are_equal(one, other).is_ok()
}

/// Returns the last field of a hash of MD5-crypt, of which Apache's apr1 is a variant with another prefix.
fn md5_crypt(password: &[u8], prefix: &[u8], salt: &[u8]) -> Vec<u8> {
    let md5 = |parts: &[&[u8]]| -> [u8; 16] { Md5::digest(parts.concat()).into() };
    let alternate: Vec<_> =
        md5(&[password, salt, password]).into_iter().cycle().take(password.len()).collect();
    let shifted = std::iter::successors(Some(password.len()), |length| Some(length >> 1));
    let bits: Vec<_> = shifted
        .take_while(|bits| *bits > 0)
        .map(|bits| if bits % 2 == 1 { 0 } else { password[0] })
        .collect();
    let mut sum = md5(&[password, prefix, salt, &alternate, &bits]);
    for round in 0..1_000 {
        let (first, last) = if round % 2 == 1 { (password, &sum[..]) } else { (&sum[..], password) };
        let salt = if round % 3 == 0 { &[][..] } else { salt };
        let password = if round % 7 == 0 { &[][..] } else { password };
        sum = md5(&[first, salt, password, last]);
    }
    let groups: [&[usize]; 6] = [&[0, 6, 12], &[1, 7, 13], &[2, 8, 14], &[3, 9, 15], &[4, 10, 5], &[11]];
    let digits = groups.into_iter().flat_map(|group| {
        let number = group.iter().fold(0, |number, at| (number << 8) | usize::from(sum[*at]));
        (0..=group.len()).map(move |digit| ALPHABET[(number >> (6 * digit)) % 64])
    });
    digits.collect()
}

const ALPHABET: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
const SHA1_BYTES: usize = 20;
const SALT_BYTES_MAX: usize = 64;
const COST_MIN: u32 = 4;
/// This and [`ROUNDS_MAX`] take about a second.
const COST_MAX: u32 = 14;
const ROUNDS_MAX: u32 = 1_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    /// Hashes of `secret` by OpenSSL and libxcrypt.
    const HASHES: [&str; 6] = [
        "$2y$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW",
        "$apr1$saltsalt$LrttParrLPdxvgutaSXWJ0",
        "$1$saltsalt$9xy1btjgzLYfb7hivXtC//",
        "$5$saltsalt$0IyaXrmV7.sGNS6tirgqHLqX/G.FBvgkYA.lpPdS5sA",
        "$6$rounds=1000$saltsalt$LAV5VE5Y7w1d73x1mFNspYWUpazfmwv2SoepNXNKJ/otop/Zok96Hr8Q13LEv0DRY/x8v0/crpIjl8NJSAqXV/",
        "{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=",
    ];

    #[test]
    fn hashes_of_other_programs_match_only_their_password() {
        for text in HASHES {
            let hash: PasswordHash = text.parse().unwrap();
            let results = ["secret", "Secret", "secret ", ""].map(|password| hash.is_of(password.as_bytes()));
            assert_eq!(results, [true, false, false, false], "{text}");
        }
        let long: PasswordHash = "$apr1$saltsalt$BkBJlUqsWJCbYBr8uCpeT.".parse().unwrap();
        assert!(long.is_of(b"a password that is longer than sixteen bytes"));
    }

    #[test]
    fn truncated_hashes_are_refused() {
        for text in HASHES {
            for length in 0..text.len() {
                assert!(text[..length].parse::<PasswordHash>().is_err(), "{}", &text[..length]);
            }
        }
    }

    #[test]
    fn slow_hashes_and_plain_passwords_are_refused() {
        let error = |text: &str| text.parse::<PasswordHash>().err();
        assert_eq!(error(&HASHES[0].replace("$04$", "$14$")), None);
        assert_eq!(error(&HASHES[0].replace("$04$", "$15$")), Some(PasswordError::TooSlow));
        assert_eq!(error(&HASHES[4].replace("=1000", "=1000001")), Some(PasswordError::TooSlow));
        assert_eq!(
            error("$5$rounds=999999999$0IyaXrmV7.sGNS6tirgqHLqX/G.FBvgkYA.lpPdS5sA"),
            Some(PasswordError::Malformed)
        );
        assert_eq!(error("secret"), Some(PasswordError::UnknownScheme));
    }
}
