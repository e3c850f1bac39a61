//! `graticule waf config`: writes the configuration of the firewall's engine.

mod engine;
mod rule_set;
#[cfg(test)]
mod tests;
mod unicode;

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::{self, Path, PathBuf};
use std::thread;

use graticule_cli_common::input;

use self::engine::Engine;
use self::rule_set::RuleSet;
use crate::new_files::replace_file;
use crate::output::{print, print_error};
use crate::{Failure, display_path};

/// Write the configuration of the firewall's engine, an nginx that scores requests.
#[derive(Debug, clap::Args)]
pub(crate) struct ConfigOptions {
    /// Directory of the OWASP Core Rule Set, version 3 or 4; by default that of `graticule waf install`, or else Debian's
    #[arg(long, value_name = "DIR")]
    rules: Option<PathBuf>,
    /// Directory with your own rules, in files named *.conf
    #[arg(long, value_name = "DIR")]
    own_rules: Option<PathBuf>,
    /// Directory to write to, created if missing; files of an earlier run are replaced
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Address on which the engine listens, without TLS or authentication
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "127.0.0.1:8480")]
    listen: SocketAddr,
    /// Number of requests that the engine inspects at once; by default one for each core
    #[arg(long, value_name = "COUNT")]
    workers: Option<NonZeroUsize>,
    /// The module that nginx loads to evaluate the rules
    #[arg(
        long,
        value_name = "FILE",
        default_value = "/usr/lib/nginx/modules/ngx_http_modsecurity_module.so"
    )]
    module: PathBuf,
    /// The table of code points that comes with the module
    #[arg(long, value_name = "FILE", default_value = "/etc/nginx/unicode.mapping")]
    unicode_map: PathBuf,
}

pub(super) fn run(options: &ConfigOptions) -> Result<(), Failure> {
    let rule_set = RuleSet::read(
        options.rules.as_deref().unwrap_or_else(|| default_rules()),
        options.own_rules.as_deref(),
    )
    .map_err(|error| Failure::Failed(error.to_string()))?;
    fs::metadata(&options.module).map_err(|error| not_installed(&options.module, "--module", &error))?;
    let unicode_map = input::read(&options.unicode_map, rule_set::FILE_BYTES_MAX)
        .map_err(|error| not_installed(&options.unicode_map, "--unicode-map", &error))?;
    let engine = Engine {
        directory: path_for_nginx(&options.out)?,
        module: path_for_nginx(&options.module)?,
        listen: options.listen,
        workers: options.workers.or_else(|| thread::available_parallelism().ok()).map_or(1, usize::from),
    };

    let write = |name: &str, contents: &[u8]| {
        replace_file(&options.out, name, contents).map_err(|error| {
            Failure::with_cause(format!("cannot write {}", display_path(&options.out.join(name))), error)
        })
    };
    for (name, contents) in &rule_set.data_files {
        write(name, contents)?;
    }
    write("unicode.mapping", unicode::mapping(&String::from_utf8_lossy(&unicode_map)).as_bytes())?;
    write("rules.conf", &engine::rules_conf(&rule_set))?;
    write("nginx.conf", engine.nginx_conf().as_bytes())?;
    print(display_path(&options.out.join("nginx.conf")));
    print_error(format_args!(
        "Core Rule Set {}, {} rules with a score\nnext, start the engine: nginx -c {}/nginx.conf",
        rule_set.version,
        rule_set.scoring.len(),
        engine.directory
    ));
    Ok(())
}

/// Returns the version of the rules in a directory, if an engine can use them.
pub(super) fn version_of(directory: &Path) -> Result<String, String> {
    RuleSet::read(directory, None).map(|rule_set| rule_set.version).map_err(|error| error.to_string())
}

/// Installed rules that cannot be read cause an error, and are not replaced by older ones.
fn default_rules() -> &'static Path {
    let link = Path::new(INSTALLED_RULES).join("rules").symlink_metadata();
    let is_missing = link.is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
    Path::new(if is_missing { DEBIAN_RULES } else { INSTALLED_RULES })
}

fn not_installed(path: &Path, option: &str, error: &io::Error) -> Failure {
    Failure::Failed(format!(
        "cannot read {}: {error}; install libnginx-mod-http-modsecurity, or name the file with {option}",
        display_path(path)
    ))
}

/// Returns the absolute path, if it can stand between double quotes in nginx.conf.
fn path_for_nginx(path: &Path) -> Result<String, Failure> {
    let is_special = |character: char| character.is_control() || "\"\\${}".contains(character);
    let absolute = path::absolute(path).ok().and_then(|path| path.into_os_string().into_string().ok());
    absolute.filter(|text| !text.contains(is_special)).ok_or_else(|| {
        Failure::Failed(format!(
            "nginx cannot use {}; choose a path without quotes, backslashes, braces and `$`",
            display_path(path)
        ))
    })
}

pub(super) const INSTALLED_RULES: &str = "/usr/local/share/graticule/crs";
const DEBIAN_RULES: &str = "/usr/share/modsecurity-crs";
