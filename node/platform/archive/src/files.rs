//! Reads the files that `[archive]` names. No error quotes their contents.

use std::path::Path;

use graticule_node_base::encoding::decode;
use graticule_node_runtime::world::Disk;
use graticule_node_tls::identity::parse_listed;
use object_store::aws::AwsCredential;

use crate::cipher::Secret;
use crate::error::{Cause, OpenError};

/// Returns one secret for each line. There are several only during a rotation.
pub(crate) fn secrets(disk: &dyn Disk, path: &Path) -> Result<Vec<Secret>, OpenError> {
    read(disk, "archive.secret_file", path, |text| {
        let lines: Vec<_> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
        let is_secret = |line: &&str| line.len() >= SECRET_BYTES_MIN && !line.contains(char::is_control);
        if !(1..=SECRETS_MAX).contains(&lines.len()) || !lines.iter().all(is_secret) {
            let advice = "create it with `openssl rand -hex 32`";
            let expected =
                format!("one line of at least {SECRET_BYTES_MIN} characters, or two for a rotation");
            return Err(format!("expected {expected}; {advice}").into());
        }
        Ok(lines.into_iter().map(|line| Secret(line.into())).collect())
    })
}

/// Reads one profile of `~/.aws/credentials`, or a file of environment variables.
pub(crate) fn credentials(disk: &dyn Disk, path: &Path) -> Result<AwsCredential, OpenError> {
    read(disk, "archive.credentials_file", path, |text| {
        let value = |name: &str| {
            let pairs = text.lines().filter_map(|line| line.split_once('='));
            let mut named = pairs.filter(|(key, _)| key.trim().eq_ignore_ascii_case(name));
            let value = named.next()?.1.trim().trim_matches(['"', '\'']);
            let is_valid = !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_graphic());
            (is_valid && named.next().is_none()).then(|| value.to_owned())
        };
        let required = |name: &str| value(name).ok_or_else(|| format!("expected one line `{name} = VALUE`"));
        Ok(AwsCredential {
            key_id: required("aws_access_key_id")?,
            secret_key: required("aws_secret_access_key")?,
            token: value("aws_session_token"),
        })
    })
}

pub(crate) fn authorities(disk: &dyn Disk, path: &Path) -> Result<Vec<Vec<u8>>, OpenError> {
    read(disk, "archive.ca_file", path, |text| Ok(parse_listed(text.as_bytes())?))
}

fn read<T>(
    disk: &dyn Disk,
    key: &'static str,
    path: &Path,
    parse: impl FnOnce(&str) -> Result<T, Cause>,
) -> Result<T, OpenError> {
    // The keys of stored objects derive from the secret: all UTF-8 counts as it is, without any leading byte order marks.
    disk.read(path, FILE_BYTES_MAX)
        .and_then(|bytes| {
            String::from_utf8(bytes).or_else(|other| Ok(decode(other.as_bytes())?.into_owned()))
        })
        .map_err(Cause::from)
        .and_then(|text| parse(text.trim_start_matches('\u{feff}').trim()))
        .map_err(|cause| OpenError { key, subject: path.display().to_string(), cause })
}

const SECRET_BYTES_MIN: usize = 32;
const SECRETS_MAX: usize = 2;
const FILE_BYTES_MAX: usize = 1 << 20;

#[cfg(test)]
mod tests {
    use graticule_node_base::testing::saved_forms;
    use graticule_node_runtime::world::World;

    use super::*;

    #[test]
    fn secret_is_the_same_however_it_is_saved() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("secret");
        let line = "0123456789abcdef".repeat(2);
        let marked_twice = ("two marks", format!("\u{feff}\u{feff} {line}").into_bytes());
        for (form, bytes) in saved_forms(&format!("{line}\n")).into_iter().chain([marked_twice]) {
            std::fs::write(&path, bytes).unwrap();
            assert_eq!(secrets(&*World::system().disk, &path).unwrap()[0].0, line.as_bytes(), "{form}");
        }
    }

    #[test]
    fn file_has_one_or_two_whole_secrets() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("secret");
        let line = format!("{}\r\n", "a".repeat(32));
        for (text, expected) in [
            (String::new(), None),
            (line.repeat(2), Some(2)),
            (format!("{line}\n{line}"), Some(2)),
            (line.repeat(3), None),
            (format!("{line}b"), None),
        ] {
            std::fs::write(&path, &text).unwrap();
            let found = secrets(&*World::system().disk, &path).ok().map(|secrets| secrets.len());
            assert_eq!(found, expected, "{text}");
        }
    }
}
