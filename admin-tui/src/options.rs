//! The command line.

use std::path::{Path, PathBuf};

use clap::Parser;

use crate::connection::Access;
use crate::contexts::{Context, Contexts};
use crate::theme::Theme;

/// Watch and operate the whole fleet from any of its nodes.
#[derive(Debug, Clone, Parser)]
#[command(name = "graticule-tui", version, after_help = ENVIRONMENT)]
pub struct Options {
    /// The admin address of a node; with several, the next one is used if one fails [default:
    /// 127.0.0.1:9901]
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    pub admin: Vec<String>,
    /// The token of a viewer or an operator
    #[arg(long)]
    pub token: Option<String>,
    /// For https://: a file with the certificate authorities to trust, instead of the public web roots
    #[arg(long, value_name = "FILE")]
    pub admin_ca: Option<PathBuf>,
    /// A fleet from the contexts file (~/.config/graticule/contexts.toml, or where `GRATICULE_CONTEXTS`
    /// says)
    #[arg(long, value_name = "NAME", conflicts_with = "admin")]
    pub context: Option<String>,
    /// Disable draining and cordoning
    #[arg(long)]
    pub read_only: bool,
    /// The first screen with its arguments, such as `why TENANT ADDRESS`
    #[arg(long, value_name = "NAME", default_value = "problems")]
    pub screen: String,
    /// Print one screen and exit
    #[arg(long, value_name = "SCREEN", conflicts_with = "screen")]
    pub snapshot: Option<String>,
    /// Print it as an image (SVG) instead of text
    #[arg(long, requires = "snapshot")]
    pub svg: bool,
    /// The width and height of a snapshot in characters
    #[arg(long, value_name = "WIDTHxHEIGHT", default_value = "100x30", value_parser = size)]
    pub size: (u16, u16),
    /// Record the data of all screens to a file, without clients' addresses, hosts and paths
    #[arg(long, value_name = "FILE", conflicts_with_all = ["replay", "snapshot"])]
    pub record: Option<PathBuf>,
    /// Replay a recording
    #[arg(long, value_name = "FILE", conflicts_with_all = ["admin", "context"])]
    pub replay: Option<PathBuf>,
    /// The colours: for a dark or a light terminal, or none; `NO_COLOR` means none
    #[arg(long, value_enum, default_value_t = Theme::of_environment())]
    pub theme: Theme,
    /// Write shell completions to standard output
    #[arg(long, value_name = "SHELL", exclusive = true)]
    pub completions: Option<clap_complete::Shell>,
}

impl Options {
    /// Returns how to access the admin API, and whether the console is read-only. Flags take precedence
    /// over the named context, which takes precedence over the environment, and that over the current
    /// context.
    pub fn access(&self) -> Result<(Access, bool), String> {
        let variable =
            |name: &str| Some(std::env::var(name).ok()?.trim().to_owned()).filter(|value| !value.is_empty());
        let is_elsewhere = self.context.is_none() && variable("GRATICULE_ADMIN").is_some();
        let context = if !self.admin.is_empty() || is_elsewhere { None } else { self.context()? };
        self.access_from(context, variable)
    }

    fn access_from(
        &self,
        context: Option<Context>,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<(Access, bool), String> {
        // A token belongs to one fleet and must not be sent to another.
        let is_named = context.is_some();
        let Context { admin, token_file, ca, read_only } = context.unwrap_or_default();
        let token = token_file.map(|path| read_text(&path)).transpose()?;
        let token =
            self.token.clone().or(token).or_else(|| variable("GRATICULE_TOKEN").filter(|_| !is_named));
        let file = self.admin_ca.clone().or(ca);
        let file = file.or_else(|| variable("GRATICULE_ADMIN_CA").filter(|_| !is_named).map(PathBuf::from));
        let known = variable("GRATICULE_ADMIN").unwrap_or_else(|| DEFAULT_ADMIN.to_owned());
        let known = known.split(',').map(str::to_owned).collect();
        let addresses =
            [self.admin.clone(), admin, known].into_iter().find(|addresses| !addresses.is_empty());
        let access = Access {
            addresses: addresses.unwrap_or_default(),
            token: token.map(|token| trimmed_token(&token).to_owned()),
            authorities: file.map(|path| read(&path)).transpose()?,
        };
        Ok((access, self.read_only || read_only))
    }

    /// Returns the selected context from the contexts file, or the current one.
    fn context(&self) -> Result<Option<Context>, String> {
        let path = Contexts::path().filter(|path| self.context.is_some() || path.exists());
        let Some(path) = path else { return Ok(None) };
        Ok(Contexts::read(&path)?.find(self.context.as_deref())?.cloned())
    }
}

/// Trims whitespace, quotes and a byte order mark, which files and shells may add to a token.
fn trimmed_token(token: &str) -> &str {
    token.trim_matches(|letter: char| letter.is_whitespace() || matches!(letter, '"' | '\'' | '\u{feff}'))
}

fn read_text(path: &Path) -> Result<String, String> {
    String::from_utf8(read(path)?).map_err(|_| format!("{} is not valid UTF-8", path.display()))
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    std::fs::read(path).map_err(|error| format!("cannot read {}: {error}", path.display()))
}

fn size(text: &str) -> Result<(u16, u16), String> {
    let numbers =
        text.split_once('x').and_then(|(width, height)| Some((width.parse().ok()?, height.parse().ok()?)));
    let is_possible =
        |(width, height): &(u16, u16)| (20..=1_000).contains(width) && (5..=1_000).contains(height);
    numbers
        .filter(is_possible)
        .ok_or_else(|| "expected a width from 20 and a height from 5, such as 80x24".to_owned())
}

const ENVIRONMENT: &str = "Without --admin, --token and --admin-ca, GRATICULE_ADMIN, GRATICULE_TOKEN and GRATICULE_ADMIN_CA are read.";
const DEFAULT_ADMIN: &str = "http://127.0.0.1:9901";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn several_nodes_can_be_named() {
        let options =
            Options::parse_from(["graticule-tui", "--admin", "http://a:1,http://b:1", "--admin", "c:1"]);
        assert_eq!(options.access().unwrap().0.addresses, ["http://a:1", "http://b:1", "c:1"]);
    }

    #[test]
    fn token_of_the_environment_is_not_sent_to_a_context() {
        let directory = std::env::temp_dir().join(format!("graticule-options-{}", std::process::id()));
        std::fs::create_dir_all(&directory).unwrap();
        let file = |name: &str, text: &str| std::fs::write(directory.join(name), text).unwrap();
        file(
            "contexts.toml",
            "[contexts.own]\nadmin = [\"a:1\"]\ntoken_file = \"t\"\n[contexts.open]\nadmin = [\"b:1\"]\n",
        );
        file("t", "\"mine\"\n");
        let contexts = Contexts::read(&directory.join("contexts.toml")).unwrap();
        let variable =
            |name: &str| Some(if name == "GRATICULE_ADMIN" { "c:1,d:1" } else { "'other'" }.to_owned());
        let access = |arguments: &[&str], context: Option<&str>| {
            let options = Options::parse_from([&["graticule-tui"], arguments].concat());
            let context = context.map(|name| contexts.contexts[name].clone());
            let (access, _) = options
                .access_from(context, |name| variable(name).filter(|_| !name.ends_with("_CA")))
                .unwrap();
            (access.addresses.join(" "), access.token)
        };
        let some = |token: &str| Some(token.to_owned());
        assert_eq!(access(&[], Some("own")), ("a:1".to_owned(), some("mine")));
        assert_eq!(access(&[], Some("open")), ("b:1".to_owned(), None));
        assert_eq!(access(&["--token", "flag"], Some("own")).1, some("flag"));
        assert_eq!(access(&[], None), ("c:1 d:1".to_owned(), some("other")));
        assert_eq!(access(&["--admin", "e:1"], None), ("e:1".to_owned(), some("other")));
        std::fs::remove_dir_all(directory).unwrap();
    }

    #[test]
    fn missing_files_are_errors_with_their_names() {
        let options =
            Options::parse_from(["graticule-tui", "--admin", "a:1", "--admin-ca", "/nowhere/ca.pem"]);
        assert!(options.access().unwrap_err().starts_with("cannot read /nowhere/ca.pem: "));
    }

    #[test]
    fn size_is_two_numbers() {
        assert_eq!(size("80x24"), Ok((80, 24)));
        for wrong in ["80", "80x", "x24", "80*24", "1x1", "80x99999"] {
            assert!(size(wrong).is_err(), "{wrong}");
        }
    }
}
