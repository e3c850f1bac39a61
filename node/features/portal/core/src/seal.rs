//! Encrypts and authenticates what browsers and other nodes carry for a portal, so that any node can read it.

use std::borrow::Cow;
use std::fmt;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::hmac;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use graticule_node_base::encoding::decode;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The contents of the file `fleet/portal`.
///
/// Teams are hashed with its first line, and everything else is sealed with its last. So a further line replaces the
/// keys of sessions, and teams keep their applications.
pub struct FleetSecret {
    teams: hmac::Key,
    seals: hmac::Key,
}

/// The error for a file that is no secret. It has nothing of the contents.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected lines of at least {LINE_BYTES_MIN} random characters, as `openssl rand -hex 32` prints")]
pub struct WeakSecret;

/// The keys of one tenant in one life.
#[derive(Clone)]
pub struct Keys {
    seals: [u8; 32],
    teams: [u8; 32],
}

/// A value that can be sealed.
pub trait Sealed: Serialize + DeserializeOwned {
    /// Differs for each type, so that no value opens as another.
    const PURPOSE: &'static str;
    const LIFETIME_S: u64;
}

/// Why a text does not open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SealError {
    /// It is damaged, or was sealed for another purpose, tenant, life or epoch.
    Invalid,
    Expired,
}

/// Random bytes that are used for one value only.
pub type Salt = [u8; SALT_BYTES];

#[derive(Serialize, Deserialize)]
struct Envelope<T> {
    expires_s: u64,
    value: T,
}

impl FleetSecret {
    pub const BYTES_MAX: usize = 16 << 10;

    pub fn parse(contents: &[u8]) -> Result<Self, WeakSecret> {
        // UTF-8 counts with its byte order mark, because stored teams are hashed with a key that includes it.
        let text = str::from_utf8(contents).map(Cow::Borrowed).or_else(|_| decode(contents));
        let text = text.map_err(|_| WeakSecret)?;
        let lines: Vec<_> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
        let (first, last) = lines.first().zip(lines.last()).ok_or(WeakSecret)?;
        if lines.iter().any(|line| line.len() < LINE_BYTES_MIN) {
            return Err(WeakSecret);
        }
        let key = |line: &str| hmac::Key::new(hmac::HMAC_SHA256, line.as_bytes());
        Ok(Self { teams: key(first), seals: key(last) })
    }

    /// Returns the keys of a tenant. Another `epoch` ends its sessions and links, but keeps its teams.
    pub fn keys(&self, tenant: &str, life: &str, epoch: u64) -> Keys {
        let (tenant, life) = (tenant.as_bytes(), life.as_bytes());
        Keys {
            seals: derive(&self.seals, &[b"graticule portal seals", tenant, life, &epoch.to_be_bytes()]),
            teams: derive(&self.teams, &[b"graticule portal teams", tenant, life]),
        }
    }
}

impl Keys {
    /// Returns the key with which the names of teams are hashed.
    pub fn team_key(&self) -> [u8; 32] {
        self.teams
    }

    /// Returns a secret that is the same at every node, and that nobody can predict without these keys.
    pub(crate) fn secret_for(&self, parts: &[&[u8]]) -> [u8; 32] {
        derive(&hmac::Key::new(hmac::HMAC_SHA256, &self.seals), parts)
    }

    /// Returns a text that is safe in URLs and cookies. `None` if the cipher fails.
    pub fn seal<T: Sealed>(&self, value: &T, now_s: u64, salt: Salt) -> Option<String> {
        let envelope = Envelope { expires_s: now_s.saturating_add(T::LIFETIME_S), value };
        let mut contents = serde_json::to_vec(&envelope).ok()?;
        self.cipher::<T>(&salt)?
            .seal_in_place_append_tag(nonce(), Aad::from([FORMAT]), &mut contents)
            .ok()?;
        Some(URL_SAFE_NO_PAD.encode([&[FORMAT][..], &salt, &contents].concat()))
    }

    pub fn open<T: Sealed>(&self, text: &str, now_s: u64) -> Result<T, SealError> {
        self.open_dated(text, now_s).map(|(value, _)| value)
    }

    /// Like [`open`](Self::open), and also returns the second at which the value was sealed.
    pub fn open_dated<T: Sealed>(&self, text: &str, now_s: u64) -> Result<(T, u64), SealError> {
        let Envelope { expires_s, value } = self.decrypt(text).ok_or(SealError::Invalid)?;
        if now_s < expires_s {
            Ok((value, expires_s.saturating_sub(T::LIFETIME_S)))
        } else {
            Err(SealError::Expired)
        }
    }

    fn decrypt<T: Sealed>(&self, text: &str) -> Option<Envelope<T>> {
        let mut bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let (format, rest) = bytes.split_first_mut()?;
        let (salt, contents) = rest.split_first_chunk_mut()?;
        if *format != FORMAT {
            return None;
        }
        let plain = self.cipher::<T>(salt)?.open_in_place(nonce(), Aad::from([FORMAT]), contents).ok()?;
        serde_json::from_slice(plain).ok()
    }

    /// Each value has a key of its own, because anyone can have any number sealed by starting to sign in.
    fn cipher<T: Sealed>(&self, salt: &Salt) -> Option<LessSafeKey> {
        let key = self.secret_for(&[T::PURPOSE.as_bytes(), salt]);
        UnboundKey::new(&AES_256_GCM, &key).ok().map(LessSafeKey::new)
    }
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Keys")
    }
}

fn derive(key: &hmac::Key, parts: &[&[u8]]) -> [u8; 32] {
    let mut context = hmac::Context::with_key(key);
    for part in parts {
        context.update(&(part.len() as u64).to_be_bytes());
        context.update(part);
    }
    let tag = context.sign();
    std::array::from_fn(|at| tag.as_ref()[at])
}

/// Returns the nonce of a key that is used once.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

const FORMAT: u8 = 1;
const SALT_BYTES: usize = 24;
const LINE_BYTES_MIN: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Ticket(String);

    impl Sealed for Ticket {
        const PURPOSE: &'static str = "ticket";
        const LIFETIME_S: u64 = 60;
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Receipt(String);

    impl Sealed for Receipt {
        const PURPOSE: &'static str = "receipt";
        const LIFETIME_S: u64 = 60;
    }

    fn secret(lines: &[&str]) -> FleetSecret {
        let lines: Vec<_> = lines.iter().map(|line| line.repeat(32)).collect();
        FleetSecret::parse(lines.join("\r\n").as_bytes()).unwrap()
    }

    fn keys() -> Keys {
        secret(&["a"]).keys("acme", "first", 0)
    }

    fn ticket() -> String {
        keys().seal(&Ticket("Developer A".to_owned()), 1_000, [7; SALT_BYTES]).unwrap()
    }

    #[test]
    fn value_opens_until_its_lifetime_ends() {
        assert_eq!(keys().open(&ticket(), 1_059), Ok(Ticket("Developer A".to_owned())));
        assert_eq!(keys().open_dated::<Ticket>(&ticket(), 1_059).unwrap().1, 1_000);
        assert_eq!(keys().open::<Ticket>(&ticket(), 1_060), Err(SealError::Expired));
    }

    #[test]
    fn value_opens_for_no_other_secret_tenant_life_epoch_or_purpose() {
        for other in [
            secret(&["b"]).keys("acme", "first", 0),
            secret(&["a", "b"]).keys("acme", "first", 0),
            secret(&["a"]).keys("beta", "first", 0),
            secret(&["a"]).keys("acme", "second", 0),
            secret(&["a"]).keys("acmef", "irst", 0),
            secret(&["a"]).keys("acme", "first", 1),
        ] {
            assert_eq!(other.open::<Ticket>(&ticket(), 1_000), Err(SealError::Invalid));
        }
        assert_eq!(keys().open::<Receipt>(&ticket(), 1_000), Err(SealError::Invalid));
    }

    #[test]
    fn changed_or_shortened_text_does_not_open() {
        let bytes = URL_SAFE_NO_PAD.decode(ticket()).unwrap();
        assert!(!String::from_utf8_lossy(&bytes).contains("Developer"));
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            for text in [URL_SAFE_NO_PAD.encode(changed), URL_SAFE_NO_PAD.encode(&bytes[..at])] {
                assert_eq!(keys().open::<Ticket>(&text, 1_000), Err(SealError::Invalid), "{at}");
            }
        }
    }

    #[test]
    fn teams_outlast_epochs_and_further_lines_but_not_the_tenant() {
        assert_eq!(secret(&["a", "b"]).keys("acme", "first", 9).team_key(), keys().team_key());
        assert_ne!(secret(&["a"]).keys("acme", "second", 0).team_key(), keys().team_key());
        assert_ne!(secret(&["a"]).keys("beta", "first", 0).team_key(), keys().team_key());
    }

    #[test]
    fn short_or_binary_secret_is_refused() {
        let with_short_line = "a".repeat(32) + "\nb";
        for contents in [&b""[..], b"\n \n", &[b'a'; 31], &[0xff; 64], with_short_line.as_bytes()] {
            assert_eq!(FleetSecret::parse(contents).err(), Some(WeakSecret));
        }
    }

    #[test]
    fn first_line_is_the_key_with_any_mark_of_utf_8() {
        let line = "a".repeat(32);
        for (form, bytes) in graticule_node_base::testing::saved_forms(&format!("{line}\n")) {
            let mark = if bytes.starts_with("\u{feff}".as_bytes()) { "\u{feff}" } else { "" };
            let key = hmac::Key::new(hmac::HMAC_SHA256, format!("{mark}{line}").as_bytes());
            let teams = FleetSecret::parse(&bytes).unwrap().teams;
            assert_eq!(hmac::sign(&teams, b"").as_ref(), hmac::sign(&key, b"").as_ref(), "{form}");
        }
    }
}
