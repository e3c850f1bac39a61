//! `graticule waf install`: installs a release of the Core Rule Set, whose archive must have a known checksum.
//!
//! Each release gets a directory of its own, and the link `rules` selects one. So a failure changes nothing, and no rules
//! are ever deleted.

mod download;

use std::fs::{self, File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Component, Path, PathBuf};

use flate2::read::GzDecoder;
use graticule_cli_common::input;
use graticule_node_base::text::{Hex, from_hex};
use graticule_node_runtime::world::sha256;

use super::config::{INSTALLED_RULES, version_of};
use crate::client::block_on;
use crate::output::{print, print_error, quote};
use crate::{Failure, display_path};

#[derive(Debug, clap::Args)]
pub(crate) struct InstallOptions {
    /// The .tar.gz of the release: a file, or where to download it
    #[arg(long, value_name = "FILE|URL", default_value = PINNED_URL)]
    archive: String,
    /// The SHA-256 that the archive must have; name it only to install another release
    #[arg(long, value_name = "HEX", default_value = PINNED_SHA256, value_parser = checksum)]
    sha256: [u8; 32],
    /// Directory to install to, created if missing; `graticule waf config` looks in the default one
    #[arg(long, value_name = "DIR", default_value = INSTALLED_RULES)]
    out: PathBuf,
}

pub(super) fn run(
    InstallOptions { archive: source, sha256: expected, out }: &InstallOptions,
) -> Result<(), Failure> {
    let link = out.join("rules");
    if link.symlink_metadata().is_ok_and(|found| !found.is_symlink()) {
        return Err(Failure::Failed(format!(
            "{} has rules that this command has not installed; name another directory with --out",
            display_path(out)
        )));
    }
    let archive = read(source)?;
    let actual = sha256(&archive);
    if actual != *expected {
        return Err(Failure::Failed(format!(
            "{source} has the SHA-256 {} instead of {}, so nothing is installed; for another release, name the \
             checksum that you trust with --sha256",
            Hex(&actual),
            Hex(expected)
        )));
    }

    let unwritable = |error: io::Error| {
        Failure::Failed(format!(
            "cannot write to {}: {error}; run this as root, or use --out",
            display_path(out)
        ))
    };
    create_directory(out).map_err(unwritable)?;
    let staging = tempfile::Builder::new().prefix(".install").tempdir_in(out).map_err(unwritable)?;
    let unpacked = staging.path().join("unpacked");
    create_directory(&unpacked).map_err(unwritable)?;
    unpack(&archive, &unpacked)
        .map_err(|error| Failure::with_cause(format!("cannot unpack {source}"), error))?;
    let version = version_of(&unpacked)
        .map_err(|error| Failure::with_cause(format!("{source} is not a usable Core Rule Set"), error))?;
    let name = format!("{version}-{}", Hex(&actual[..4]));
    select(staging.path(), &unpacked, out, &name).map_err(unwritable)?;

    print(display_path(out));
    let option =
        if out == Path::new(INSTALLED_RULES) { String::new() } else { format!(" --rules {}", quote(out)) };
    print_error(format_args!(
        "installed the Core Rule Set {version}\nnext, run `graticule waf config{option}`, and start or reload the \
         engine; graticule-waf.service does both"
    ));
    Ok(())
}

fn checksum(text: &str) -> Result<[u8; 32], &'static str> {
    from_hex(&text.to_ascii_lowercase()).ok_or("expected 64 hexadecimal digits")
}

fn read(source: &str) -> Result<Vec<u8>, Failure> {
    if source.starts_with("https://") || source.starts_with("http://") {
        return block_on(download::get(source, ARCHIVE_BYTES_MAX))?.map_err(|error| {
            Failure::Failed(format!(
                "cannot download {source}: {error}; copy it here, and name the file with --archive"
            ))
        });
    }
    input::read(Path::new(source), ARCHIVE_BYTES_MAX)
        .map_err(|error| Failure::with_cause(format!("cannot read {source}"), error))
}

/// Writes the rules and the licence. Only the last part of a path in the archive is used, and no links.
fn unpack(archive: &[u8], directory: &Path) -> io::Result<()> {
    let mut archive = tar::Archive::new(GzDecoder::new(archive).take(UNPACKED_BYTES_MAX));
    for entry in archive.entries()? {
        let mut entry = entry?;
        let path = entry.path()?.into_owned();
        let is_named = |part: &Component<'_>| matches!(part, Component::Normal(_));
        let parts: Vec<_> =
            path.components().filter(is_named).filter_map(|part| part.as_os_str().to_str()).collect();
        let (["rules", name] | [_, "rules", name] | [name @ "LICENSE"] | [_, name @ "LICENSE"]) = parts[..]
        else {
            continue;
        };
        if entry.header().entry_type().is_file() {
            let mut file = File::create(directory.join(name))?;
            io::copy(&mut entry, &mut file)?;
            file.set_permissions(Permissions::from_mode(0o644))?;
            file.sync_all()?;
        }
    }
    Ok(())
}

/// Moves a release to its place, and makes it the one in use. An earlier copy stays, under another name if it is damaged.
fn select(staging: &Path, unpacked: &Path, out: &Path, name: &str) -> io::Result<()> {
    let mut name = name.to_owned();
    while out.join(&name).exists() && !has_files_of(&out.join(&name), unpacked)? {
        name.push('+');
    }
    if !out.join(&name).exists() {
        fs::rename(unpacked, out.join(&name))?;
    }
    let link = staging.join("link");
    symlink(&name, &link)?;
    fs::rename(link, out.join("rules"))?;
    File::open(out)?.sync_all()
}

fn has_files_of(directory: &Path, original: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(original)? {
        let entry = entry?;
        let contents = input::read(&entry.path(), UNPACKED_BYTES_MAX as usize)?;
        if input::read(&directory.join(entry.file_name()), contents.len()).ok() != Some(contents) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Creates a directory and its parents so that the engine's user can read them, whatever the umask is.
fn create_directory(directory: &Path) -> io::Result<()> {
    let missing: Vec<_> =
        directory.ancestors().take_while(|path| *path != Path::new("") && !path.exists()).collect();
    fs::create_dir_all(directory)?;
    missing.into_iter().try_for_each(|path| fs::set_permissions(path, Permissions::from_mode(0o755)))
}

const PINNED_URL: &str = "https://github.com/coreruleset/coreruleset/archive/refs/tags/v4.28.0.tar.gz";
/// `git archive --prefix=coreruleset-4.28.0/ v4.28.0 | gzip -n` gives the same bytes.
const PINNED_SHA256: &str = "d8acc96f25ad07c8e3a595a23c797324f6d77e59ddf9e26e90dd95ebd2e676ce";
const ARCHIVE_BYTES_MAX: usize = 32 << 20;
const UNPACKED_BYTES_MAX: u64 = 256 << 20;
