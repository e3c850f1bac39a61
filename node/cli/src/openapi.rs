//! `graticule openapi import`: bundles a description into the directory of documents, and prints its route.

use std::fs::File;
use std::path::{Path, PathBuf};

use graticule_node_base::words::inflected;
use graticule_node_openapi::{Description, breaking_changes};
use graticule_node_openapi_import::{ImportError, Imported, Objection, import};
use graticule_node_policy::document::normalized_prefix;
use graticule_node_policy::policy::ConsumerName;
use graticule_node_validation::{SchemaError, Validator};
use serde::Serialize;

use crate::new_files::replace_file;
use crate::output::{print, print_error, print_json};
use crate::{Failure, display_path};

mod folder;

use folder::{Folder, read_bounded};

#[derive(Debug, clap::Subcommand)]
pub(super) enum OpenApiCommand {
    /// Bundle a description into apis/NAME.json, and print its route; exit 1 with the place of a mistake
    Import(ImportOptions),
}

#[derive(Debug, clap::Args)]
pub(super) struct ImportOptions {
    /// The main file of the description: OpenAPI 3.0 or 3.1, in JSON or YAML
    file: PathBuf,
    /// Path prefix of the route; by default the path of the description's first server, or /
    #[arg(long, value_name = "PATH", value_parser = prefix)]
    prefix: Option<String>,
    /// Name of the API; by default that of the file without its extension
    #[arg(long, value_parser = name)]
    name: Option<String>,
    /// Directory of the documents, in which apis/ is created if it is missing
    #[arg(long, value_name = "DIR", default_value = ".")]
    documents: PathBuf,
    /// Folder that references must not leave; by default that of the file
    #[arg(long, value_name = "DIR")]
    root: Option<PathBuf>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// The result of an import.
#[derive(Debug, Serialize)]
struct Report<'a> {
    name: &'a str,
    /// Relative to the directory of the documents.
    file: &'a str,
    path_prefix: &'a str,
    route: &'a str,
    title: &'a str,
    version: &'a str,
    operations: usize,
    bytes: usize,
    warnings: &'a [String],
    /// Compared with the file that was replaced.
    breaking: &'a [String],
}

pub(super) fn run(OpenApiCommand::Import(options): &OpenApiCommand) -> Result<(), Failure> {
    if options.file.starts_with("http://") || options.file.starts_with("https://") {
        return Err(Failure::Failed(
            "descriptions are never fetched; save it with `curl -O URL`, and import the file".to_owned(),
        ));
    }
    if !options.documents.is_dir() {
        let directory = display_path(&options.documents);
        return Err(Failure::Failed(format!(
            "{directory} is no directory; name that of the documents with --documents"
        )));
    }
    let (mut folder, main) = Folder::around(&options.file, options.root.as_deref())?;
    let bytes = read_bounded(&options.file).map_err(|error| {
        Failure::with_cause(format!("cannot read {}", display_path(&options.file)), error)
    })?;
    let Imported { description, files, mut warnings } = import(&main, &bytes, &mut folder, review)
        .map_err(|error| report_mistake(error, &folder, options.json))?;
    let prefix = match &options.prefix {
        Some(prefix) => prefix.clone(),
        None => prefix(&format!("{}/", description.server_path())).map_err(|problem| {
            Failure::Failed(format!(
                "the path of the first server is no path prefix: {problem}; use --prefix"
            ))
        })?,
    };
    warnings.extend(route_warnings(&description, &prefix));

    let name = options.name.clone().unwrap_or_else(|| default_name(&options.file));
    let file = format!("{DIRECTORY}/{name}.json");
    let path = options.documents.join(&file);
    let path = path.strip_prefix(".").unwrap_or(&path);
    let replaced = replaced(path, &description, &folder, options)?;
    let changes = replaced.iter().flat_map(|replaced| breaking_changes(replaced, &description, &prefix));
    let breaking: Vec<_> = changes.map(|change| change.to_string()).collect();
    let directory = options.documents.join(DIRECTORY);
    replace_file(&directory, &format!("{name}.json"), description.text().as_bytes())
        .and_then(|()| File::open(&directory)?.sync_all())
        .map_err(|error| Failure::with_cause(format!("cannot write {}", display_path(path)), error))?;

    let report = Report {
        name: &name,
        file: &file,
        path_prefix: &prefix,
        route: &format!("[[route]]\npath_prefix = \"{prefix}\"\nopenapi = {{ file = \"{file}\" }}"),
        title: description.title(),
        version: description.version(),
        operations: description.operations().len(),
        bytes: description.text().len(),
        warnings: &warnings,
        breaking: &breaking,
    };
    if options.json {
        return print_json(&report);
    }
    print_summary(&report, &description, path, files);
    print(report.route);
    Ok(())
}

/// Compiles the schemas as a node does that validates requests.
fn review(description: &Description) -> Result<Vec<Objection>, Objection> {
    let objection =
        |error: &SchemaError| Objection { pointer: error.pointer.clone(), problem: error.problem.clone() };
    let unchecked = Validator::review(description).map_err(|error| objection(&error))?;
    Ok(unchecked.iter().map(objection).collect())
}

/// Returns the description that the file at `path` has now. Fails if replacing it would lose something.
fn replaced(
    path: &Path,
    new: &Description,
    folder: &Folder,
    options: &ImportOptions,
) -> Result<Option<Description>, Failure> {
    if !path.is_file() {
        return Ok(None);
    }
    let shown = display_path(path);
    let bytes =
        read_bounded(path).map_err(|error| Failure::with_cause(format!("cannot read {shown}"), error))?;
    if bytes == new.text().as_bytes() {
        return Ok(None);
    }
    if folder.has_read(path) {
        return Err(Failure::Failed(format!(
            "{shown} is a source of the description, and would be overwritten; move it, or choose another --name"
        )));
    }
    match Description::read(&bytes) {
        // Many descriptions are called openapi.yaml.
        Ok(old) if options.name.is_none() && old.title() != new.title() => Err(Failure::Failed(format!(
            "{shown} describes `{}`, not `{}`; choose another --name, or give that name to replace it",
            old.title(),
            new.title()
        ))),
        old => Ok(old.ok()),
    }
}

fn route_warnings(description: &Description, prefix: &str) -> Vec<String> {
    let base = description.base_path(prefix);
    let server = description.server_path();
    let below = format!("{}/", prefix.trim_end_matches('/'));
    let mut warnings = Vec::new();
    if base == prefix.trim_end_matches('/') {
        if !server.is_empty() && base != server {
            warnings.push(format!(
                "the description's server has the path {server}; if the backend expects it, add rewrite = \"{server}\" to the route, \
                 and close the direct way with respond.status = 404 in a route for {server}"
            ));
        }
        return warnings;
    }
    let operations = description.operations().iter();
    let outside =
        operations.filter(|operation| !format!("{base}{}/", operation.path).starts_with(&below)).count();
    if outside > 0 {
        warnings.push(format!(
            "{} of the description cannot be called below {prefix}",
            counted(outside, "operation")
        ));
    }
    warnings
}

fn print_summary(report: &Report<'_>, description: &Description, path: &Path, files: usize) {
    for warning in report.warnings {
        print_error(format_args!("warning: {warning}"));
    }
    for change in report.breaking.iter().take(BREAKING_SHOWN_MAX) {
        print_error(format_args!("breaking: {change}"));
    }
    if report.breaking.len() > BREAKING_SHOWN_MAX {
        print_error(format_args!(
            "breaking: {} more, which --json lists",
            report.breaking.len() - BREAKING_SHOWN_MAX
        ));
    }
    let base = description.base_path(report.path_prefix);
    let example = description.operations().iter().find_map(|operation| {
        let path = format!("{base}{}", operation.path).replace(char::is_control, " ");
        path.starts_with(report.path_prefix).then(|| format!(", such as {} {path}", operation.method))
    });
    print_error(format_args!(
        "wrote {} from {}: {}{}",
        display_path(path),
        counted(files, "file"),
        counted(report.operations, "operation"),
        example.unwrap_or_default()
    ));
}

/// Prints a mistake in the form of `graticule check`.
fn report_mistake(mut error: ImportError, folder: &Folder, is_json: bool) -> Failure {
    error.file = folder.shown(&error.file).into();
    if !is_json {
        print_error(error);
        return Failure::Found;
    }
    let finding = serde_json::json!({
        "file": error.file,
        "line": error.place.map(|place| place.line),
        "column": error.place.map(|place| place.column),
        "pointer": error.pointer,
        "message": error.cause.to_string(),
    });
    print_json(&serde_json::json!({ "error": finding })).err().unwrap_or(Failure::Found)
}

/// Checks a path prefix, and removes its trailing `/`.
fn prefix(text: &str) -> Result<String, &'static str> {
    normalized_prefix(text)?;
    Ok(if text == "/" { text } else { text.trim_end_matches('/') }.to_owned())
}

/// Checks the name of an API, which has the form of a consumer's.
fn name(text: &str) -> Result<String, &'static str> {
    let is_valid = text.parse::<ConsumerName>().is_ok() && !text.starts_with('.');
    if is_valid { Ok(text.to_owned()) } else { Err("expected 1 to 63 of a-z, 0-9, `-`, `_` and `.`") }
}

/// Returns the name of a file without its extension, in characters that need no escapes in TOML or URLs.
fn default_name(file: &Path) -> String {
    let stem = file.file_stem().unwrap_or_default().to_string_lossy().to_lowercase();
    let words: Vec<_> = stem
        .split(|character: char| !character.is_ascii_alphanumeric() && !"_.".contains(character))
        .filter(|word| !word.is_empty())
        .collect();
    name(&words.join("-")).unwrap_or_else(|_| "api".to_owned())
}

fn counted(count: usize, noun: &str) -> String {
    format!("{count} {}", inflected(noun, count))
}

/// Where bundles are, in the directory of the documents.
const DIRECTORY: &str = "apis";
const BREAKING_SHOWN_MAX: usize = 20;
