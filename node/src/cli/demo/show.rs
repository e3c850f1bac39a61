//! The output of the demo: its processes and addresses, and commands to try.

use serde_json::json;

use super::backend::Backend;
use super::fleet::Fleet;
use super::plan::{REGIONS, TENANTS};
use crate::cli::Failure;
use crate::cli::output::table;
use crate::local_fleet::Node;

/// Returns the description of the fleet as one line of JSON.
pub(super) fn ready_line(fleet: &Fleet) -> Result<String, Failure> {
    let nodes: Vec<_> = fleet
        .nodes
        .iter()
        .map(|node| {
            json!({
                "name": node.name, "region": node.region, "pid": node.pid(),
                "http": node.http, "https": node.https, "mesh": node.mesh, "admin": node.admin,
            })
        })
        .collect();
    let tenants: Vec<_> = TENANTS
        .iter()
        .map(|tenant| json!({ "id": tenant.id, "hosts": [tenant.host], "residency": tenant.residency }))
        .collect();
    let backends: Vec<_> = fleet
        .backends
        .iter()
        .map(|backend| json!({ "region": backend.region, "address": backend.address, "pid": backend.process.0.id() }))
        .collect();
    let line = json!({
        "ready": true,
        "authority": fleet.authority(),
        "clients_authority": fleet.clients_authority(),
        "nodes": nodes,
        "tenants": tenants,
        "backends": backends,
    });
    serde_json::to_string(&line).map_err(|error| Failure::with_cause("cannot write JSON", error))
}

/// Returns tables of the nodes, tenants and backends.
pub(super) fn introduction(fleet: &Fleet) -> String {
    let nodes: Vec<_> = fleet
        .nodes
        .iter()
        .map(|node| {
            let region = REGIONS.iter().find(|region| region.name == node.region);
            vec![
                node.name.clone(),
                region.map_or("", |region| region.city).to_owned(),
                shown_pid(node),
                format!("http://{}", node.http),
                format!("udp {}", node.mesh),
                node.admin.to_string(),
            ]
        })
        .collect();
    let tenants: Vec<_> = TENANTS
        .iter()
        .map(|tenant| vec![tenant.id.to_owned(), tenant.host.to_owned(), tenant.residency.to_owned()])
        .collect();
    let backends: Vec<_> = REGIONS
        .iter()
        .map(|region| {
            let there = fleet.backends.iter().filter(|backend| backend.region == region.name);
            let shown = |backend: &Backend| format!("{} (pid {})", backend.address, backend.process.0.id());
            vec![region.name.to_owned(), there.map(shown).collect::<Vec<_>>().join(", ")]
        })
        .collect();
    format!(
        "{}\n\n{}\n\n{}\n",
        table(&["NODE", "PLACE", "PID", "CLIENTS", "MESH", "ADMIN"], &nodes),
        table(&["TENANT", "HOST", "MAY BE SERVED"], &tenants),
        table(&["BACKENDS OF", "ADDRESSES"], &backends),
    )
}

/// Returns commands to try.
pub(super) fn suggestions(fleet: &Fleet) -> String {
    let (Some(eu), Some(us)) = (fleet.edge("eu-central"), fleet.edge("us-east")) else {
        return String::new();
    };
    let pids: Vec<_> = fleet.nodes.iter().filter(|node| node.region == eu.region).map(shown_pid).collect();
    format!(
        r#"
Try, in another terminal:
  curl -i -H 'Host: berlin.example' http://{us}/hello          # relayed from us-east to the EU
  curl -i -H 'Host: globe.example'  http://{us}/hello          # served in us-east
  curl -i --cacert {authority} --resolve globe.example:{us_https}:127.0.0.1 https://globe.example:{us_https}/hello
  {graticule} why --admin {us_admin} --tenant berlin --path /hello
  {graticule} status --admin {us_admin}
  {console} --admin http://{us_admin}

Exceed globe's worldwide budget of 5 searches a second, and see this node get all of it:
  curl -s -o /dev/null -w '%{{http_code}} ' -H 'Host: globe.example' 'http://{us}/search?[1-40]'
  {graticule} budget globe --admin {us_admin}

Let the EU serve globe as long as it can, on all nodes within half a minute:
  sed -i 's/^allow = .*/allow = ["set:EU"]\nfallback = [["any"]]/' {documents}/tenants/globe.toml
  {graticule} apply {documents} --key {key} --admin {eu_admin}

Stop a region:
  kill -9 {pids}   # the EU goes dark: berlin is refused, globe is served elsewhere

Ctrl-C ends everything and leaves nothing behind."#,
        us = us.http,
        us_https = us.https.port(),
        authority = fleet.clients_authority().display(),
        documents = fleet.documents().display(),
        key = fleet.signer_key().display(),
        graticule = program("graticule"),
        console = program("graticule-tui"),
        us_admin = us.admin,
        eu_admin = eu.admin,
        pids = pids.join(" "),
    )
}

/// Returns how to call a program in the directory of this one: by its name if the shell finds it,
/// otherwise by its path.
fn program(name: &str) -> String {
    let Ok(own) = std::env::current_exe() else { return name.to_owned() };
    let program = own.with_file_name(name);
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut found = std::env::split_paths(&path).map(|directory| directory.join(name));
    let found = found.find(|file| file.is_file()).and_then(|file| file.canonicalize().ok());
    let file = program.canonicalize().ok();
    if file.is_none() || found == file { name.to_owned() } else { program.display().to_string() }
}

fn shown_pid(node: &Node) -> String {
    node.pid().map(|pid| pid.to_string()).unwrap_or_default()
}
