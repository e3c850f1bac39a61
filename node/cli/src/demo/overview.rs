//! The default output of the demo, which fits a terminal of 24 lines.

use graticule_local_fleet::{EU_CENTRAL, US_EAST};

use super::commands;
use super::fleet::Fleet;
use super::plan::REGIONS;
use crate::output::table;

/// Returns the regions, the table of sample `requests`, and three things to try.
pub(super) fn screen(fleet: &Fleet, requests: &str) -> String {
    let mut paragraphs = vec![region_table(fleet), format!("{RULES}\n{requests}")];
    paragraphs.extend(things_to_try(fleet));
    paragraphs.extend(commands::end_incidents(fleet));
    paragraphs
        .push("Ctrl-C ends everything. A new start restores lost regions; --all shows more.".to_owned());
    paragraphs.join("\n\n")
}

fn region_table(fleet: &Fleet) -> String {
    let rows = REGIONS.iter().filter_map(|region| {
        let edge = fleet.edge(region.name)?;
        let nodes = fleet.nodes.iter().filter(|node| node.region == region.name).count();
        Some(vec![
            region.name.to_owned(),
            region.city.to_owned(),
            nodes.to_string(),
            format!("http://{}", edge.http),
            edge.admin.to_string(),
        ])
    });
    table(&["REGION", "PLACE", "NODES", "CLIENTS", "ADMIN"], &rows.collect::<Vec<_>>())
}

fn things_to_try(fleet: &Fleet) -> Option<String> {
    let us = fleet.edge(US_EAST.name)?;
    let [berlin, globe] =
        ["berlin", "globe"].map(|tenant| format!("curl -H 'Host: {tenant}.example' {}", us.http));
    let inspect = commands::console(us.admin)
        .unwrap_or_else(|| format!("{} status --admin {}", commands::graticule(), us.admin));
    let kill_backends = commands::kill_backends(fleet, US_EAST.name);
    let kill_region = commands::kill_region(fleet, EU_CENTRAL.name);
    Some(format!(
        "Try these in order, in another terminal:
1. Lose the backends in the USA. The next region serves globe:
  {kill_backends}; {globe}
2. Lose the whole EU. globe moves on, and berlin is refused rather than moved:
  {kill_region}; sleep 1; {globe}
  {berlin} -w '\\n'
3. After a few seconds, see the problems that the fleet has found:
  {inspect}"
    ))
}

const RULES: &str = "The tenant berlin must stay in the EU. The tenant globe may be served anywhere.";
