//! `graticule-controller check`: what each Ingress and route would lose if this controller served it.

use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use graticule_controller_core::model::Name;
use graticule_controller_core::{NginxConfig, PreviewInput, Settings};

mod cluster;
mod files;
mod inventory;
mod report;

use inventory::Inventory;
use report::{Report, Verdict};

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Exits with 0 if nothing would be lost, 1 if something would, and 2 if an input cannot be read or has no Ingress or route."
)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent flags")]
pub(crate) struct Options {
    /// Files or directories with YAML or JSON, or `-` for the standard input. Without any, reads the current cluster
    paths: Vec<PathBuf>,
    /// The context of the kubeconfig, if not the current one
    #[arg(long, conflicts_with = "paths")]
    context: Option<String>,
    /// Checks only this namespace. Resources in files that name none are in it, and otherwise in `default`
    #[arg(long, short)]
    namespace: Option<String>,
    /// Checks only the Ingresses and Gateways of these classes, and Ingresses without one
    #[arg(long = "class", value_name = "NAME", value_delimiter = ',')]
    classes: Vec<String>,
    /// The config map of ingress-nginx, if it does not have the usual name
    #[arg(long, value_name = "NAMESPACE/NAME", value_parser = crate::run::resource_name)]
    config_map: Option<Name>,
    /// Prints JSON
    #[arg(long)]
    json: bool,
    /// Exits with 1 only if paths would be closed or not served
    #[arg(long)]
    allow_losses: bool,
    /// As for `run`
    #[arg(long)]
    allow_any_host: bool,
    /// As for `run`
    #[arg(long)]
    allow_external_names: bool,
    /// As for `run`
    #[arg(long, value_name = "JSON", num_args = 0..=1, require_equals = true, default_missing_value = "{}")]
    nginx_defaults: Option<NginxConfig>,
}

pub(crate) async fn run(options: Options) -> anyhow::Result<ExitCode> {
    let namespace = options.namespace.as_deref();
    let mut inventory = Inventory::new(namespace.unwrap_or("default"));
    if options.paths.is_empty() {
        if let Err(error) = Box::pin(cluster::read(options.context.clone(), namespace, &mut inventory)).await
        {
            inventory.errors.push(format!("{error:#}"));
        }
    } else {
        files::read(&options.paths, &mut inventory);
    }
    let settings = Settings {
        allow_any_host: options.allow_any_host,
        allow_external_names: options.allow_external_names,
        nginx_defaults: options.nginx_defaults,
        ..Settings::default()
    };
    let Inventory { resources, foreign_policies, mut errors, remarks, .. } = inventory;
    if let Some(name) = &options.config_map
        && !resources.config_maps.contains_key(name)
    {
        errors.push(format!("the ConfigMap {name} was not found; correct --config-map"));
    }
    let input = PreviewInput {
        resources,
        settings,
        classes: options.classes,
        config_map: options.config_map,
        foreign_policies,
    };
    let report = Report::of(input, namespace, remarks, errors);
    let text = if options.json { serde_json::to_string_pretty(&report)? + "\n" } else { report.to_string() };
    for error in &report.errors {
        writeln!(io::stderr(), "error: {error}")?;
    }
    match io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => return Err(error.into()),
        _ => {}
    }
    let tolerated = if options.allow_losses { Verdict::Loses } else { Verdict::Same };
    Ok(ExitCode::from(if report.errors.is_empty() { u8::from(report.worst() > tolerated) } else { 2 }))
}
