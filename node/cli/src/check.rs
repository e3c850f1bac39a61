//! `graticule check`: reports every error of documents or a configuration, with line and column.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use graticule_node_config::config::NodeConfig;
use graticule_node_control::documents::Documents;
use graticule_node_editing::from_toml;
use graticule_node_policy::document::{FieldCheck, FleetDocument, check_fleet, check_plan};
use graticule_node_policy::policy::PlanName;
use graticule_node_reader::diagnostics::{Cause, Diagnostic, refuse_hazards};
use graticule_node_reader::source::Source;
use graticule_node_runtime::world::World;
use serde::Serialize;

use super::output::{print, print_error, print_json};
use super::{Failure, Wiring, display_path};

mod regions;

/// Check documents or a node's configuration.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent flags")]
pub(super) struct CheckOptions {
    /// A directory of documents (fleet.toml, plans/, tenants/), one of its files, or a node's configuration
    #[arg(value_name = "FILE|DIR")]
    path: PathBuf,
    /// Check only the text of a configuration, and not the files that it names
    #[arg(long)]
    written_only: bool,
    /// For a directory that can be published, list where each tenant may be served and have its TLS keys
    #[arg(long, conflicts_with = "written_only")]
    regions: bool,
    /// With --regions, list instead where the key of a certificate with these DNS names may be; can be repeated
    #[arg(long, value_name = "NAME,...", requires = "regions")]
    certificate: Vec<String>,
    /// Exit with 1 if there is a warning
    #[arg(long, conflicts_with = "regions")]
    fail_on_warnings: bool,
    /// For a directory or a node's configuration, also list what has another meaning than in the previous release
    #[arg(long, conflicts_with = "regions")]
    upgrade: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Serialize)]
struct Finding {
    file: String,
    line: u32,
    column: u32,
    severity: String,
    message: String,
    help: Option<String>,
}

pub(super) fn run(options: &CheckOptions, wiring: Wiring) -> Result<(), Failure> {
    if options.regions {
        return regions::run(&options.path, &options.certificate, options.json);
    }
    let checked = if options.path.is_dir() { directory(options) } else { file(options, wiring)? };
    let (mut found, mut summary) = match checked {
        Ok((warnings, summary)) => (warnings, Some(summary)),
        Err(found) => (found, None),
    };
    let hides_changes = options.upgrade && summary.is_none();
    refuse_hazards(&mut found, &[]);
    summary.take_if(|_| found.iter().any(Diagnostic::is_error));
    let passes = summary.is_some() && (found.is_empty() || !options.fail_on_warnings);
    if options.json {
        print_json(&found.into_iter().map(finding).collect::<Vec<_>>())?;
    } else {
        found.iter().for_each(print_error);
        summary.iter().for_each(print);
    }
    if hides_changes {
        print_error("correct these errors, and repeat the command to see which defaults change");
    }
    if passes { Ok(()) } else { Err(Failure::Found) }
}

type Checked = Result<(Vec<Diagnostic>, String), Vec<Diagnostic>>;

fn directory(options: &CheckOptions) -> Checked {
    let path = &*options.path;
    let World { disk, clock, .. } = World::system();
    let documents = Documents::new(path.to_owned(), disk);
    let mut loaded = documents.load()?;
    loaded.warnings.extend(documents.authority_warnings(&loaded.documents, clock.wall()));
    if options.upgrade {
        loaded.warnings.extend(loaded.documents.changed_defaults(&display_path(&documents.fleet())));
    }
    let fleet = &loaded.policy.fleet;
    let plans = match loaded.policy.plans.len() {
        0 => String::new(),
        plans => format!("{plans} plans, "),
    };
    let summary = format!(
        "{}: fleet `{}` version {}, {} regions, {plans}{} tenants: no errors",
        path.display(),
        fleet.mesh,
        fleet.version.0,
        fleet.regions.len(),
        loaded.policy.tenants.len()
    );
    Ok((loaded.warnings, summary))
}

/// Checks one file. Its name and directory determine what it is, as in a directory of documents.
fn file(options: &CheckOptions, wiring: Wiring) -> Result<Checked, Failure> {
    let path = &*options.path;
    let source = super::source(path)?;
    let name = |path: Option<&Path>| path?.file_name()?.to_str().map(str::to_owned);
    Ok(match (name(Some(path)).as_deref(), name(path.parent()).as_deref()) {
        (Some("fleet.toml"), _) => fleet(path, &source),
        (_, Some("tenants")) => tenant(path, &source),
        (_, Some("plans")) => plan(path, &source),
        _ => configuration(options, &source, wiring),
    })
}

fn fleet(path: &Path, source: &Source) -> Checked {
    let (document, found) = check_fleet(source);
    checked(path, document.map(|document| format!("fleet `{}`", document.fleet().mesh)), found)
}

fn tenant(path: &Path, source: &Source) -> Checked {
    let (documents, fleet) = surroundings(path);
    let files = Some(documents.file_reader());
    let (document, mut found) =
        documents.valid_plans().check_tenant_with_files(source, fleet.as_deref(), files);
    if found.iter().any(|found| found.cause == Cause::UnknownBase)
        && let Some(errors) = errors_of_plan(&documents, source)
    {
        return Err(errors);
    }
    found.extend(document.iter().flat_map(|document| FieldCheck::default().tenant(document)));
    checked(
        path,
        document.map(|document| format!("tenant `{}`{}", document.id(), caveat(fleet.as_deref()))),
        found,
    )
}

/// Returns the errors of the plan that a tenant names, if that has a file. The tenant would only report it as unknown.
fn errors_of_plan(documents: &Documents, tenant: &Source) -> Option<Vec<Diagnostic>> {
    let keys = from_toml(str::from_utf8(&tenant.text).ok()?).ok()?;
    let name: PlanName = keys.get("plan")?.as_str()?.parse().ok()?;
    let path = documents.fleet().with_file_name(format!("plans/{name}.toml"));
    plan(&path, &super::source(&path).ok()?).err()
}

fn plan(path: &Path, source: &Source) -> Checked {
    let (documents, fleet) = surroundings(path);
    let (plan, mut found) = check_plan(source, fleet.as_deref(), Some(documents.file_reader()));
    found.extend(plan.iter().flat_map(|plan| FieldCheck::default().plan(plan)));
    checked(path, plan.map(|plan| format!("plan `{}`{}", plan.name(), caveat(fleet.as_deref()))), found)
}

/// Returns the directory of documents that a tenant or plan is in, and its fleet document if that is valid. Places and
/// regions can be checked only against that.
fn surroundings(path: &Path) -> (Documents, Option<Arc<FleetDocument>>) {
    let directory = path.parent().and_then(Path::parent).unwrap_or(Path::new(""));
    let documents = Documents::new(directory.to_owned(), World::system().disk);
    let fleet = super::source(&documents.fleet()).ok().and_then(|fleet| check_fleet(&fleet).0);
    (documents, fleet)
}

fn caveat(fleet: Option<&FleetDocument>) -> &'static str {
    if fleet.is_some() { "" } else { ", not compared with a fleet document" }
}

fn configuration(options: &CheckOptions, source: &Source, wiring: Wiring) -> Checked {
    let (config, mut found) = NodeConfig::parse(source, &[]);
    if !options.written_only
        && let Some(config) = &config
    {
        found.extend(files(config, &options.path, wiring));
    }
    found.extend(config.iter().filter(|_| options.upgrade).flat_map(changed_defaults));
    let config = if found.iter().any(Diagnostic::is_error) { None } else { config };
    checked(&options.path, config.map(|config| format!("node `{}`", config.name)), found)
}

/// Returns a warning for each setting that has another meaning than in the previous release.
fn changed_defaults(config: &NodeConfig) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    if config.admin.tokens.is_empty() && !config.admin.open {
        let message =
            "the admin API now needs a token, which only commands of the node's user and of root find";
        let help = "for other callers, add `[[admin.tokens]]` (graticule token writes one); for remote scrapers, set `metrics.listen`";
        found.push(config.places.warning("admin.listen", message.to_owned(), help));
    }
    let proxies = &config.ingress.client_address;
    if !proxies.trusted.is_empty() && proxies.trusted_headers.is_empty() {
        let message = "these proxies are now trusted only for the client's address and scheme";
        let help =
            "if they set more, add `trusted_headers = [\"x-forwarded-host\"]` when you upgrade the node";
        found.push(config.places.warning("ingress.trusted", message.to_owned(), help));
    }
    found
}

/// Checks the files that a configuration names: certificates, keys, authorities, documents and
/// databases.
fn files(config: &NodeConfig, path: &Path, wiring: Wiring) -> Vec<Diagnostic> {
    let config = config.clone().relative_to(path.parent().unwrap_or(Path::new(".")));
    (wiring.faults)(&World::system(), &config)
}

fn checked(path: &Path, what: Option<String>, found: Vec<Diagnostic>) -> Checked {
    match what {
        Some(what) => Ok((found, format!("{}: {what}: no errors", path.display()))),
        None => Err(found),
    }
}

fn finding(diagnostic: Diagnostic) -> Finding {
    let Diagnostic { file, line, column, severity, message, help, .. } = diagnostic;
    Finding { file, line, column, severity: severity.to_string(), message, help }
}

#[cfg(test)]
mod tests {
    use graticule_node_policy::document::starter;

    use super::*;

    #[test]
    fn warning_fails_only_on_request_and_hazard_always() {
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir(home.path().join("plans")).unwrap();
        let path = home.path().join("plans/pro.toml");
        let bypass = "route = [{ path_prefix = '/v2', rewrite = '/', waf = true }]";
        let odd = "networks.deny = ['10.0.0.1/8']";
        for (text, fail_on_warnings, fails) in [(odd, false, false), (odd, true, true), (bypass, false, true)]
        {
            std::fs::write(&path, text).unwrap();
            let options = CheckOptions {
                path: path.clone(),
                written_only: false,
                regions: false,
                certificate: Vec::new(),
                fail_on_warnings,
                upgrade: false,
                json: false,
            };
            assert_eq!(run(&options, Wiring::UNUSED).is_err(), fails, "{text}");
        }
    }

    #[test]
    fn name_and_directory_determine_how_a_file_is_checked() {
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir(home.path().join("tenants")).unwrap();
        for (name, text) in starter::files() {
            std::fs::write(home.path().join(name), text).unwrap();
        }
        let checked = |name: &str| {
            let path = home.path().join(name);
            file(
                &CheckOptions {
                    path,
                    written_only: true,
                    regions: false,
                    certificate: Vec::new(),
                    fail_on_warnings: false,
                    upgrade: false,
                    json: false,
                },
                Wiring::UNUSED,
            )
            .unwrap()
            .map(|(_, summary)| summary)
        };
        let tenant = starter::files().into_iter().find(|(name, _)| name.starts_with("tenants/")).unwrap().0;
        assert!(checked("fleet.toml").unwrap().contains("fleet.toml: fleet `"));
        assert!(checked(starter::NODE).unwrap().contains(": node `"));
        assert!(checked(tenant).unwrap().ends_with("`: no errors"));
        std::fs::write(home.path().join("fleet.toml"), "version = ").unwrap();
        assert!(!checked("fleet.toml").unwrap_err().is_empty());
        assert!(checked(tenant).unwrap().contains("not compared with a fleet document"));
    }

    #[test]
    fn tenant_of_an_invalid_plan_gets_the_errors_of_that_plan() {
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir(home.path().join("plans")).unwrap();
        let path = home.path().join("tenants/acme.toml");
        let source = Source::new("acme.toml", "version = 1\nid = 'acme'\nplan = 'pro'");
        let errors = || format!("{:?}", tenant(&path, &source).unwrap_err());
        assert!(errors().contains("unknown plan `pro`"), "{}", errors());
        std::fs::write(home.path().join("plans/pro.toml"), "\"a\u{202e}\" = 1").unwrap();
        let errors = errors();
        assert!(errors.contains("pro.toml") && !errors.contains("unknown plan"), "{errors}");
        assert!(errors.contains("a\u{fffd}"), "{errors}");
    }
}
