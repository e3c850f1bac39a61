//! Reads the files that `[archive]` names. No error quotes their contents.

use std::path::Path;

use graticule_node_runtime::world::Disk;
use graticule_node_tls::identity::parse_listed;
use object_store::aws::AwsCredential;

use crate::cipher::Secret;
use crate::error::{Cause, OpenError};

pub(crate) fn secret(disk: &dyn Disk, path: &Path) -> Result<Secret, OpenError> {
    read(disk, "archive.secret_file", path, |text| {
        if text.len() < SECRET_BYTES_MIN || text.contains(char::is_control) {
            let advice = "create it with `openssl rand -hex 32`";
            return Err(
                format!("expected one line of at least {SECRET_BYTES_MIN} characters; {advice}").into()
            );
        }
        Ok(Secret(text.into()))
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
    disk.read(path, FILE_BYTES_MAX)
        .map_err(Cause::from)
        .and_then(|bytes| parse(str::from_utf8(&bytes)?.trim_start_matches('\u{feff}').trim()))
        .map_err(|cause| OpenError { key, subject: path.display().to_string(), cause })
}

const SECRET_BYTES_MIN: usize = 32;
const FILE_BYTES_MAX: usize = 1 << 20;
