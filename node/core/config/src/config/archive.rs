//! `[archive]`: the object storage of the node's region.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use graticule_node_http::url::BaseUrl;
use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::settings::{default, optional, required, settings};
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{duration, text};

use super::path;

settings! {
    /// The configuration of the archive.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct ArchiveConfig {
        location: ArchiveLocation = required("\"s3://BUCKET/PREFIX\"", location) => "url";
        /// The region's secret, with which all objects are encrypted.
        secret_file: PathBuf = required("\"archive.secret\"", path);
        /// The server of a service other than AWS.
        endpoint: Option<BaseUrl> = optional(endpoint);
        /// The bucket's region, as its provider names it.
        region: Option<String> = optional(region);
        /// `None` for the credentials of the environment or the machine.
        credentials_file: Option<PathBuf> = optional(path);
        /// The trusted certificates; `None` for those that browsers trust.
        ca_file: Option<PathBuf> = optional(path);
        save_interval: Duration =
            default(Duration::from_secs(30), duration(Duration::from_millis(100)..=Duration::from_mins(10)));
        snapshot_interval: Duration = default(Duration::from_hours(1), duration(SECOND..=DAY));
        snapshot_retention: Duration = default(DAY * 7, duration(SECOND..=DAY * 3_660));
    }
}

/// Where an archive is. It is displayed as it is written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ArchiveLocation {
    /// The prefix is empty, or ends with a slash.
    S3 {
        bucket: String,
        prefix: String,
    },
    Directory(PathBuf),
}

impl ArchiveConfig {
    pub(super) fn paths(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        let directory = match &mut self.location {
            ArchiveLocation::Directory(directory) => Some(directory),
            ArchiveLocation::S3 { .. } => None,
        };
        [Some(&mut self.secret_file), directory, self.credentials_file.as_mut(), self.ca_file.as_mut()]
            .into_iter()
            .flatten()
    }
}

impl fmt::Display for ArchiveLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::S3 { bucket, prefix } => {
                f.write_str(format!("s3://{bucket}/{prefix}").trim_end_matches('/'))
            }
            Self::Directory(directory) => write!(f, "{}", directory.display()),
        }
    }
}

pub(super) fn read(diagnostics: &Diagnostics, node: &Node) -> Option<Box<ArchiveConfig>> {
    let config = ArchiveConfig::read(diagnostics, node)?;
    if matches!(config.location, ArchiveLocation::Directory(_)) {
        for key in ["endpoint", "region", "credentials_file", "ca_file"] {
            if let Some(value) = node.get(key) {
                let help = "begin `url` with `s3://`, or leave this out";
                diagnostics.error_with(
                    value.location,
                    format!("`{key}` for an archive in a directory"),
                    help,
                );
            }
        }
    }
    Some(Box::new(config))
}

/// Errors do not quote the URL, because it may have a password.
fn location(diagnostics: &Diagnostics, node: &Node) -> Option<ArchiveLocation> {
    let written = text(diagnostics, node)?;
    if !written.contains(":/") {
        return path(diagnostics, node).map(ArchiveLocation::Directory);
    }
    let rest = written.strip_prefix("s3://").unwrap_or_default().trim_end_matches('/');
    if !rest.split('/').all(is_name) {
        let help = "use letters, digits, `-`, `_` and `.`; the server of another provider goes in `endpoint`";
        diagnostics.error_with(
            node.location,
            "expected `s3://BUCKET/PREFIX` or the path of a directory",
            help,
        );
        return None;
    }
    let rest = format!("{rest}/");
    let (bucket, prefix) = rest.split_once('/')?;
    Some(ArchiveLocation::S3 { bucket: bucket.to_owned(), prefix: prefix.to_owned() })
}

fn endpoint(diagnostics: &Diagnostics, node: &Node) -> Option<BaseUrl> {
    let written = text(diagnostics, node)?;
    let url = if written.contains('@') { None } else { BaseUrl::parse(&written) };
    if url.is_none() {
        let message = "expected a URL with `http://` or `https://`, and without a user or query";
        diagnostics.error_with(node.location, message, "write `https://HOST`; keys go in `credentials_file`");
    }
    url
}

fn region(diagnostics: &Diagnostics, node: &Node) -> Option<String> {
    let written = text(diagnostics, node)?;
    if !is_name(&written) {
        diagnostics.error(node.location, "expected the region of the bucket, such as `eu-central-1`");
        return None;
    }
    Some(written)
}

fn is_name(text: &str) -> bool {
    !matches!(text, "" | "." | "..")
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

const SECOND: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_hours(24);
