//! The simulator with an operator's own documents: `rehearse`, and scenarios with `documents`.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use graticule_tests::{
    CommandOutput, EU_CENTRAL, FleetWithHistory, Plan, TestRequest, US_EAST, ask, consecutive_ports,
    eventually, graticule, graticule_sim, run, run_test, self_signed, send_signal,
};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

#[test]
#[ignore = "too slow without optimisation; run .ci/suite heavy"]
fn rehearsal_predicts_what_killing_a_region_of_the_demo_does() {
    run_test(LIMIT, async {
        let files = TempDir::new().unwrap();
        let mut command = Command::new(graticule());
        command.args(["demo", "--json", "--nodes-per-region", "1"]).env("TMPDIR", files.path());
        command.args(["--port", &consecutive_ports(120).to_string()]);
        let mut process =
            command.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        let line = BufReader::new(process.stdout.take().unwrap()).lines().next_line().await.unwrap().unwrap();
        let demo: Value = serde_json::from_str(&line).unwrap();
        let documents = Path::new(text(&demo["authority"])).parent().unwrap().with_file_name("documents");
        let edge = items(&demo["nodes"]).find(|node| node["region"] == "us-east").unwrap();
        let assumed: Value =
            sim(&["rehearse", documents.to_str().unwrap(), "--json"]).await.ended_with(1).json();
        let measured: Value =
            sim(&["rehearse", "--admin", text(&edge["admin"]), "--json"]).await.ended_with(1).json();
        let predicted = tenants(&assumed, "eu-central lost", "refused");
        assert_eq!(predicted, tenants(&measured, "eu-central lost", "refused"));
        assert!(!predicted.is_empty() && predicted.len() < items(&demo["tenants"]).count());
        assert_eq!(measured["regions"][0]["nodes"], 1);

        let fail_exactly = async |expected: &BTreeSet<&str>| {
            // A cache would still have the responses from before the failure.
            let path = if expected.is_empty() { "/before" } else { "/after" };
            let mut failing = BTreeSet::new();
            for tenant in items(&demo["tenants"]) {
                let request = TestRequest::get(text(&tenant["hosts"][0]), path);
                if ask(text(&edge["http"]).parse().unwrap(), &request).await.status.is_server_error() {
                    failing.insert(text(&tenant["id"]));
                }
            }
            if failing == *expected { Ok(()) } else { Err(format!("{failing:?}")) }
        };
        eventually("no tenant fails", PATIENCE, async || fail_exactly(&BTreeSet::new()).await).await;
        let victims =
            items(&demo["nodes"]).chain(items(&demo["backends"])).filter(|one| one["region"] == "eu-central");
        for victim in victims {
            send_signal(victim["pid"].as_u64().unwrap() as u32, "KILL");
        }
        eventually("the predicted tenants fail", PATIENCE, async || fail_exactly(&predicted).await).await;
    });
}

#[test]
fn fleet_with_files_gives_its_documents_and_traffic() {
    run_test(LIMIT, async {
        let fleet = Plan::new([EU_CENTRAL, US_EAST])
            .nodes_per_region(1)
            .tenant("globe", "match = [{ host = 'globe.example' }]\nresidency.allow = ['any']")
            .start()
            .await;
        let admin = fleet.nodes[0].admin.to_string();
        let traffic = async {
            loop {
                ask(fleet.edge("eu-central"), &TestRequest::get("globe.example", "/")).await;
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        let arguments = ["rehearse", "--admin", &admin, "--rate", "10", "--capacity", "us-east=9", "--json"];
        let measured = eventually("the nodes have counted requests", LIMIT, async || {
            let output = sim(&arguments).await.ended_with(1);
            if output.stdout.contains("Measured traffic") { Ok(output.json()) } else { Err(output.stdout) }
        });
        let found: Value = tokio::select! {
            found = measured => found,
            () = traffic => unreachable!(),
        };
        assert_eq!(found["without_failover"], json!([]));
        assert_eq!(items(&found["incidents"]).count(), 8, "there is no leader to lose");
        assert_eq!(found["regions"][0]["served_per_s"], 10.0, "all clients are in eu-central");
        assert_eq!(found["incidents"][0]["regions"][1]["exceeds_capacity"], true);
        assert!(items(&found["incidents"]).all(|incident| incident["changes_frozen"] == false));

        fs::write(fleet.documents().join("tenants/globe.toml"), "broken").unwrap();
        assert!(sim(&arguments).await.ended_with(2).stderr.contains("not those that it uses"));
    });
}

#[test]
fn directory_is_rehearsed_with_the_tenants_that_apply_would_keep() {
    run_test(LIMIT, async {
        let rules =
            |id, place| format!("match = [{{ host = '{id}.example' }}]\nresidency.allow = ['{place}']");
        let plan = Plan::new([EU_CENTRAL, US_EAST])
            .nodes_per_region(1)
            .tenant("globe", &rules("globe", "any"))
            .tenant("removed", &rules("removed", "eu-central"))
            .tenant("signed-up", &rules("signed-up", "eu-central"));
        let mut running = FleetWithHistory::prepare(graticule_tests::Fleet::prepare(plan).await).await;
        let marked = |text: String| format!("# Managed by the tenant API\n{text}");
        let managed = running.fleet.documents().join("tenants/signed-up.toml");
        fs::write(&managed, marked(fs::read_to_string(&managed).unwrap())).unwrap();
        for node in &mut running.fleet.nodes {
            node.configure_also(&running.table);
            node.start();
        }
        running.fleet.until_connected().await;
        running.found().await;

        // The directory lacks a sign-up, and has the export of a customer who has left since.
        let directory = running.fleet.copy_documents("changed");
        let file = |id: &str| directory.join(format!("tenants/{id}.toml"));
        fs::write(file("left"), fs::read_to_string(file("signed-up")).unwrap().replace("signed-up", "left"))
            .unwrap();
        fs::remove_file(file("signed-up")).unwrap();
        fs::remove_file(file("removed")).unwrap();

        let admin = running.fleet.nodes[0].admin.to_string();
        let arguments = ["rehearse", directory.to_str().unwrap(), "--admin", &admin, "--json"];
        let found: Value = sim(&arguments).await.ended_with(1).json();
        assert_eq!(tenants(&found, "eu-central lost", "refused"), BTreeSet::from(["signed-up"]));
        assert_eq!(tenants(&found, "eu-central lost", "moved"), BTreeSet::from(["globe"]));
    });
}

#[test]
fn rehearsal_fails_while_the_standby_is_down_with_or_without_a_check() {
    run_test(LIMIT, async {
        let rules = |id| format!("match = [{{ host = '{id}.example' }}]\nresidency.allow = ['any']");
        let plan = Plan::new([EU_CENTRAL, US_EAST]).tenant("checked", &rules("checked"));
        let mut fleet = graticule_tests::Fleet::prepare(plan.tenant("plain", &rules("plain"))).await;
        let document = fleet.documents().join("tenants/plain.toml");
        fs::write(&document, fs::read_to_string(&document).unwrap().replace("check = ", "# check = "))
            .unwrap();
        fleet.nodes.iter_mut().for_each(graticule_tests::Node::start);
        fleet.until_connected().await;
        fleet.until_able("us-east", "checked", true).await;
        fleet.backends_in("us-east").for_each(graticule_tests::Backend::stop);
        fleet.until_able("us-east", "checked", false).await;

        let admin = fleet.nodes[0].admin.to_string();
        run(["cordon", "eu-central", "--percent", "25", "--admin", &admin]).await.succeeded();
        let found: Value = sim(&["rehearse", "--admin", &admin, "--json"]).await.ended_with(1).json();
        assert_eq!(tenants(&found, "eu-central lost", "refused"), BTreeSet::from(["checked", "plain"]));
        assert_eq!(found["incidents"][0]["effects"][0]["cause"], "its backends in us-east are down now");
        assert!(tenants(&found, "us-east lost", "refused").is_empty());
        assert_eq!(tenants(&found, "eu-central failing", "degraded"), BTreeSet::from(["checked", "plain"]));
        assert!(items(&found["notes"]).any(|note| text(note).contains("cordoned for 25 %")), "{found}");
    });
}

#[test]
#[ignore = "too slow without optimisation; run .ci/suite heavy"]
fn every_kind_of_tenant_is_exercised_and_fails_over() {
    run_test(LIMIT, async {
        let found: Value = rehearse(&documents(KINDS), &["--json"]).await.succeeded().json();
        let all: BTreeSet<_> = KINDS.iter().map(|(id, _)| *id).collect();
        assert_eq!(tenants(&found, "de lost", "moved"), all);
        let group = items(&found["incidents"][0]["effects"])
            .find(|group| items(&group["tenants"]).any(|id| id == "key"))
            .unwrap();
        assert_eq!(group["to"], json!(["ie"]));
        // Frankfurt and Dublin are 1,090 km apart: 11 ms there and back.
        assert!((10..=14).contains(&group["latency"]["slower_ms"].as_u64().unwrap()), "{group}");
    });
}

#[test]
#[ignore = "too slow without optimisation; run .ci/suite heavy"]
fn lost_primary_fails_a_rehearsal_only_without_a_standby() {
    run_test(LIMIT, async {
        let directory = documents(&[
            ("writer", "plan = 'pro'\nprimary.region = 'de'"),
            ("passive", "plan = 'pro'\nprimary = { region = 'ie', requests = 'all' }"),
            (
                "cell",
                "plan = 'pro'\nprimary = { region = 'de', pool = 'b' }\nnamed_pools.b.de.backends = ['a:1']",
            ),
        ]);
        let found: Value = rehearse(&directory, &["--json", "--no-history"]).await.ended_with(1).json();
        assert_eq!(found["without_failover"], json!(["cell"]));
        assert_eq!(found["not_exercised"], json!([]));
        for (incident, outcome, tenant) in [
            ("de lost", "primary-lost", "writer"),
            ("de lost", "moved", "writer"),
            ("de cut off", "primary-lost", "writer"),
            ("ie lost", "primary-lost", "passive"),
        ] {
            assert_eq!(tenants(&found, incident, outcome), BTreeSet::from([tenant]), "{incident}");
        }
        let lost = &found["incidents"][0]["effects"][1];
        assert_eq!((&lost["requests"], &lost["to"]), (&json!("POST /"), &json!(["ie"])));
    });
}

#[test]
#[ignore = "too slow without optimisation; run .ci/suite heavy"]
fn lost_majority_freezes_changes_and_ends_tenants_with_any_unconfirmed_max() {
    run_test(LIMIT, async {
        let directory = documents(&[
            ("bank", "plan = 'pro'\nunconfirmed_max = '5s'"),
            ("shop", "plan = 'pro'"),
            ("vault", "plan = 'pro'\nunconfirmed_max = '720h'"),
        ]);
        let found: Value =
            rehearse(&directory, &["--json", "--voters", "us,us,de"]).await.ended_with(1).json();
        assert_eq!(found["not_exercised"], json!([]));
        for incident in items(&found["incidents"]) {
            let title = text(&incident["title"]);
            let is_frozen = ["us lost", "us cut off"].contains(&title);
            assert_eq!(incident["changes_frozen"], is_frozen, "{title}");
            let refused = if is_frozen { BTreeSet::from(["bank", "vault"]) } else { BTreeSet::new() };
            assert_eq!(tenants(&found, title, "refused"), refused, "{title}");
        }
    });
}

#[test]
#[ignore = "too slow without optimisation; run .ci/suite heavy"]
fn nodes_under_load_leave_a_degraded_region_as_the_rehearsal_says() {
    run_test(LIMIT, async {
        let all = [
            ("fallback", "plan = 'pro'\nspill = 'fallback'"),
            ("near", "plan = 'pro'\nresidency.allow = ['any']"),
            ("off", "plan = 'pro'\nresidency.allow = ['any']\nspill = false"),
            ("tier", "plan = 'pro'"),
        ];
        let directory = documents(&all);
        // A shared pool that is slow is also full, which moves requests by other rules.
        let plan = directory.path().join("plans/pro.toml");
        let own = "{ de.backends = ['10.0.0.1:80'], ie.backends = ['10.0.0.2:80'] }";
        fs::write(&plan, fs::read_to_string(&plan).unwrap().replace("'app'", own)).unwrap();
        let found: Value = rehearse(&directory, &["--json", "--no-history"]).await.succeeded().json();
        for (title, fault) in [("de slow", "latency = '2s'"), ("de failing", "errors = 1")] {
            let moved = tenants(&found, title, "moved");
            assert_eq!(moved, BTreeSet::from(["fallback", "near"]), "{title}");
            let loads = all.map(|(id, _)| {
                format!("load.{id} = {{ tenant = '{id}', edges = ['de-1'], per_second = 10 }}\n")
            });
            let objectives = all.map(|(id, _)| {
                let region = if moved.contains(id) { "ie" } else { "de" };
                format!("{{ kind = 'served', tenant = '{id}', by = ['region:{region}'], least = 0.7, from = '50s' }}")
            });
            let fault =
                format!("kind = 'backends', at = '15s', regions = ['de-1'], checks = 'healthy', {fault}");
            let keys =
                format!("{}fault = [{{ {fault} }}]\nobjective = [{}]", loads.concat(), objectives.join(", "));
            scenario_lasting("70s", &directory, &keys).await.succeeded();
        }
    });
}

#[test]
fn every_kind_of_tenant_is_served_in_a_scenario() {
    run_test(LIMIT, async {
        let mut lines = vec!["fleet.history.voters = 1\nregions.de.nodes = 2".to_owned()];
        lines.extend(
            KINDS.iter().map(|(id, _)| {
                format!("load.{id} = {{ tenant = '{id}', edges = ['us-1'], per_second = 5 }}")
            }),
        );
        lines.push(
            "load.sum = { tenant = 'prompt', edges = ['us-1'], per_second = 5, path = '/sum' }".to_owned(),
        );
        lines.push("fleet.dns = true".to_owned());
        // Name servers name only the tenant's regions, and a client elsewhere would keep the address of the lost one.
        lines.push("load.named = { tenant = 'key', edges = ['de-1'], per_second = 5, resolves = true, tries_others = true }".to_owned());
        lines.push("fault = [{ kind = 'crash', at = '0s', nodes = ['region:ie'] }]".to_owned());
        lines.push("objective = [{ kind = 'availability', least = 1, from = '2s' }, { kind = 'served', by = ['set:HOME'], least = 1, from = '2s' }]".to_owned());
        scenario(&documents(KINDS), &lines.join("\n")).await.succeeded();
    });
}

#[test]
fn scenario_keeps_access_rules_budgets_and_routes() {
    run_test(LIMIT, async {
        let limited = ("limited", "plan = 'pro'\nbudgets.all = { rate = '1/h', burst = 1, per = 'address' }");
        let directory = documents(&[KINDS, WEAK, &[limited]].concat());
        let cases = [
            ("key", "shows = 'forged'", "consumer-unknown"),
            ("keyed", "shows = 'expired'", "consumer-expired"),
            ("token", "scopes = []", "consumer-not-permitted"),
            ("certificate", "shows = 'forged'", "consumer-unknown"),
            ("limited", "method = 'POST'", "budget-exceeded"),
            ("route", "path = '/a&b'", "no-compliant-region"),
            ("canary", "headers = ['Cookie: beta=1']", "no-compliant-region"),
            ("moving", "from = '3s'", "no-compliant-region"),
        ];
        let loads = cases.map(|(id, key, _)| {
            format!("load.{id} = {{ tenant = '{id}', edges = ['us-1'], per_second = 9, {key} }}\n")
        });
        let faults = "fault = [{ kind = 'crash', at = '0s', nodes = ['de-1'] }, \
                      { kind = 'document', at = '0s', nodes = ['any'], tenant = 'moving', residency.allow = ['set:HOME'] }]";
        let outcome: Value = scenario(&directory, &(loads.concat() + faults)).await.succeeded().json();
        for (id, _, reason) in cases {
            let last = items(&outcome["requests"]).rfind(|bucket| bucket["tenant"] == id).unwrap();
            assert_eq!(last["fate"], reason, "{id}");
        }
    });
}

#[test]
#[ignore = "too slow without optimisation; run .ci/suite heavy"]
fn weakness_of_a_part_of_a_tenant_is_found_with_its_cause() {
    run_test(LIMIT, async {
        let directory = documents(WEAK);
        let report = directory.path().join("report");
        let output = rehearse(&directory, &["--voters", "de,de,ie", "--html", report.to_str().unwrap()])
            .await
            .ended_with(1);
        for (result, tenant, detail) in [
            ("pinned", "route", "GET /a&b: its rules allow no other region"),
            ("REFUSED", "canary", "GET / with cookie: no pool in ie"),
            ("REFUSED", "writes", "POST /: no pool in ie"),
            ("pinned", "country", "GET / from CH: its rules allow no other region"),
            ("REFUSED", "strict", "its budget needs a majority of voters"),
        ] {
            let is_row =
                |line: &str| line.contains(result) && line.contains(tenant) && line.ends_with(detail);
            assert!(output.stdout.lines().any(is_row), "{tenant} in\n{}", output.stdout);
        }
        let summary = "Failed: 3 tenants without failover, 2 tenants pinned to one region\n";
        assert!(output.stdout.ends_with(summary), "{}", output.stdout);
        assert!(fs::read_to_string(report.join("index.html")).unwrap().contains("GET /a&b"));
        let found: Value = serde_json::from_slice(&fs::read(report.join("report.json")).unwrap()).unwrap();
        let timelines = items(&found["incidents"][0]["timelines"]);
        let seconds = &timelines.max_by_key(|one| one["tenants_alike"].as_u64()).unwrap()["seconds"];
        assert_eq!((&seconds[0]["usual"], &seconds[16]["moved"]), (&json!(3), &json!(3)), "{seconds}");
    });
}

#[test]
#[ignore = "too slow without optimisation; run .ci/suite heavy"]
fn cut_link_is_bypassed_unless_the_fleet_document_forbids_it() {
    run_test(LIMIT, async {
        let directory = documents(&[("shop", "plan = 'pro'")]);
        let options = ["--no-history", "--nodes-per-region", "1", "--json"];
        let detours = |found: &Value| {
            items(&found["incidents"]).find(|incident| incident["title"] == "de - us cut").unwrap()["detours"]
                .clone()
        };
        let found: Value = rehearse(&directory, &options).await.succeeded().json();
        assert_eq!(detours(&found), json!([{ "between": ["de", "us"], "via": "ie" }]));
        assert!(tenants(&found, "de - us cut", "moved").is_empty());

        fs::write(directory.path().join("fleet.toml"), format!("{FLEET}\ndetours.exclude_regions = ['ie']"))
            .unwrap();
        let found: Value = rehearse(&directory, &options).await.succeeded().json();
        assert_eq!(detours(&found), json!([]));
        assert_eq!(tenants(&found, "de - us cut", "moved"), BTreeSet::from(["shop"]));
    });
}

#[test]
#[ignore = "too slow without optimisation; run .ci/suite heavy"]
fn leader_without_a_neighbour_takes_its_region_with_it() {
    run_test(LIMIT, async {
        let directory = documents(&[("pinned", "plan = 'pro'\nresidency.allow = ['set:HOME']")]);
        let table = rehearse(&directory, &["--nodes-per-region", "1"]).await.ended_with(1).stdout;
        assert!(table.contains("the leader is the only node of de"), "{table}");
    });
}

#[test]
#[ignore = "too slow without optimisation; run .ci/suite heavy"]
fn exit_status_tells_a_pipeline_what_is_wrong() {
    run_test(LIMIT, async {
        let directory = documents(&[
            ("pinned", "plan = 'pro'\nresidency.allow = ['set:HOME']"),
            ("paused", "plan = 'pro'\nsuspended = true"),
            (
                "closed",
                "plan = 'pro'\naccess = 'consumers'\nconsumers.a.keys = [{ digest = 'DIGEST', expires = '2001-01-01' }]",
            ),
        ]);
        let accepting =
            async |accepted| rehearse(&directory, &["--no-history", "--json", "--accept", accepted]).await;
        accepting("pinned@ie,closed").await.ended_with(1);
        let found: Value = accepting("plan:pro@de").await.ended_with(4).json();
        assert_eq!(
            (&found["not_exercised"][0]["tenant"], &found["suspended"]),
            (&json!("closed"), &json!(["paused"]))
        );
        assert_eq!(
            found["incidents"][2]["unaffected"], 1,
            "only `pinned` is known to survive the loss of us"
        );
        accepting("pinned@de,closed").await.succeeded();
        rehearse(&directory, &["--capacity", "5"]).await.ended_with(2);

        fs::write(directory.path().join("tenants/paused.toml"), "version = 1\nid = 'paused'\nplan = 'por'")
            .unwrap();
        let checked = run(["check", directory.path().to_str().unwrap()]).await.ended_with(1);
        assert_eq!(rehearse(&directory, &[]).await.ended_with(3).stderr, checked.stderr);
        assert!(scenario(&directory, "").await.ended_with(1).stderr.contains("unknown plan `por`"));
    });
}

/// Runs the simulator, which can take longer on a busy machine than other commands may.
async fn sim(arguments: &[&str]) -> CommandOutput {
    let output = Command::new(graticule_sim()).args(arguments).kill_on_drop(true).output().await.unwrap();
    let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    CommandOutput {
        arguments: arguments.iter().map(ToString::to_string).collect(),
        status: output.status,
        stdout,
        stderr,
    }
}

async fn rehearse(directory: &TempDir, options: &[&str]) -> CommandOutput {
    sim(&[&["rehearse", directory.path().to_str().unwrap()], options].concat()).await
}

async fn scenario(directory: &TempDir, keys: &str) -> CommandOutput {
    scenario_lasting("5s", directory, keys).await
}

async fn scenario_lasting(duration: &str, directory: &TempDir, keys: &str) -> CommandOutput {
    let path = directory.path().join("scenario.toml");
    fs::write(&path, format!("title = 'own'\nduration = '{duration}'\ndocuments = '.'\n{keys}")).unwrap();
    sim(&["run", path.to_str().unwrap(), "--json"]).await
}

/// Writes the fleet, the plans, and tenants with these ids and keys.
fn documents(tenants: &[(&str, &str)]) -> TempDir {
    let directory = TempDir::new().unwrap();
    let write = |path: &str, text: &str| {
        let path = directory.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text.replace("DIGEST", &"ab".repeat(32))).unwrap();
    };
    write("fleet.toml", FLEET);
    write("keys.txt", "DIGEST");
    write("sorry.html", "sorry");
    let base =
        "pools = 'app'\nresidency = { allow = ['set:HOME'], fallback = [['country:IE']], binding = false }\n";
    write("plans/bare.toml", base);
    write("plans/pro.toml", &format!("{base}match = [{{ host = '{{id}}.app.test' }}]"));
    write(
        "plans/keyed.toml",
        &format!(
            "{base}access = 'consumers'\nconsumers.all = {{ keys = ['file:keys.txt'], all_tenants = true }}"
        ),
    );
    self_signed(directory.path(), "ca", &["partner.test"]);
    for (id, keys) in tenants {
        write(&format!("tenants/of-{id}.toml"), &format!("version = 7\nid = '{id}'\n{keys}"));
    }
    directory
}

/// Returns the tenants with an outcome in an incident.
fn tenants<'f>(findings: &'f Value, title: &str, outcome: &str) -> BTreeSet<&'f str> {
    let incident = items(&findings["incidents"]).find(|incident| incident["title"] == title).unwrap();
    let groups = items(&incident["effects"]).filter(|group| group["outcome"] == outcome);
    groups.flat_map(|group| items(&group["tenants"])).map(text).collect()
}

fn items(list: &Value) -> std::slice::Iter<'_, Value> {
    list.as_array().unwrap().iter()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

const FLEET: &str = "
    version = 3
    mesh = 'own'
    sets.HOME = ['DE', 'CH']
    regions.de = { country = 'DE', latitude = 50.11, longitude = 8.68 }
    regions.ie = { country = 'IE', latitude = 53.35, longitude = -6.26 }
    regions.us = { country = 'US', latitude = 39.04, longitude = -77.49 }
    pools.app.de = { backends = ['127.0.0.1:3000', { address = '[::1]:3000', weight = 2 }], check.path = '/up' }
    providers.near = { api = 'anthropic', url = 'https://near.test/a/v1', countries = ['set:HOME'], key = 'near', ca = 'ca.pem' }
    providers.far = { api = 'openai', url = 'https://far.test', countries = ['any'], key = 'far', key_header = 'api-key' }
    providers.ie = { api = 'openai', url = 'http://ie.test', countries = ['country:IE'], prices.m = { input = '1', output = '1' }, tenants = ['prompt'] }
    pools.app.ie.backends = ['app.internal:3000']";

/// Tenants that prefer `de`, and fall back to `ie`.
const KINDS: &[(&str, &str)] = &[
    ("key", "plan = 'bare'
        match = [{ host = 'api.test', api_key = true }]
        access = 'consumers'
        consumers.app = { keys = ['DIGEST'], header = 'apikey' }"),
    ("keyed", "plan = 'keyed'\nmatch = [{ host = '*.keyed.test', path_prefix = '/keyed', header = { name = 'x-app', value = '1' } }]"),
    ("token", "plan = 'bare'
        match = [{ host = 'api.test', claim = { name = 'org.id', value = '{id}' } }]
        access = { scopes = ['read'], claims = { realm.roles = 'admin' } }
        [consumers.staff]
        issuer = 'https://login.test/{tenantid}/v2.0'
        audience = ['api']
        claims = { tid = ['7'], realm.roles = 'user' }
        scopes_claim = 'grants'"),
    ("certificate", "plan = 'pro'\naccess = 'consumers'\nconsumers.partner = { ca = 'ca.pem', subjects = ['partner.test'] }"),
    ("guarded", "plan = 'bare'
        match = [{ hosts = ['old.test', 'www.guarded.test'] }]
        redirect_host = 'www.guarded.test'
        redirect_http = true
        expose_region = false
        networks.allow = ['203.0.113.0/24']
        error_pages.5xx = 'sorry.html'
        ask = { pool = 'auth', path = '/auth' }
        named_pools.auth = { de.backends = ['auth.internal:80'], ie.backends = ['auth.internal:80'] }"),
    ("grpc", "plan = 'pro'
        pools.de = { backends = ['https://grpc.test'], protocol = 'http2', check.kind = 'grpc' }
        pools.ie = { backends = ['10.0.0.1:443'], tls = { name = 'a.test', ca = 'ca.pem', client_certificate = 'own' } }"),
    ("h2c", "plan = 'pro'\npools = { de = { backends = ['a:1'], protocol = 'http2' }, ie.backends = ['a:1'] }"),
    ("serverless", "plan = 'pro'
        cache.default_ttl = '1h'
        pools.de = { backends = ['kubernetes:shop/api:http'], wait_for_backends = '30s' }
        pools.ie = { backends = ['https://f.test'], host = 'f.test', secret_headers.x-key = 'orders' }"),
    ("sealed", "plan = 'pro'\nresidency = { allow = ['set:HOME', 'country:IE'], receive = 'allowed' }"),
    ("metered", "plan = 'pro'\nbudgets = { rate = { rate = '9000/s', strict = true }, day.quota = '90000/day' }"),
    ("models", "match = [{ host = 'models.test' }]
        residency = { allow = ['set:HOME'], fallback = [['country:IE']] }
        consumers.app.keys = ['DIGEST']
        models = { abroad.targets = ['far/m'], chat.targets = ['far/m', 'near/m'] }
        route = [{ path_prefix = '/v1', model_api = true }]
        access = 'consumers'
        budgets.tokens = { unit = 'tokens', rate = '900000/m' }"),
    ("prompt", "plan = 'pro'
        models.chat.targets = ['ie/m']
        route = [{ path_prefix = '/sum', prompt = { model = 'chat', system = '{{a}}', user = '{{b}}' }, access = 'anyone' }]
        budgets.cost = { unit = 'cost', quota = '25.50/month' }"),
    ("tcp", "plan = 'bare'
        mode = 'tcp'
        match = [{ port = 443 }]
        pools = { de = { backends = ['db:5432'], proxy_protocol = true, check = {} }, ie.backends = ['db:5432'] }"),
    ("tls", "plan = 'pro'\nmode = 'tls'\npools = { de.backends = ['a:443'], ie.backends = ['a:443'] }"),
];

/// Tenants with some requests that depend on `de`, and one without.
const WEAK: &[(&str, &str)] = &[
    ("moving", "plan = 'pro'"),
    ("route", "plan = 'pro'\nroute = [{ path_prefix = '/a&b', residency = { allow = ['set:HOME'], receive = 'any' } }]"),
    ("canary", "plan = 'pro'
        content = [{ cookie = { name = 'beta', value = '1' }, pool = 'beta' }]
        named_pools.beta.de.backends = ['a:1']"),
    ("writes", "plan = 'pro'
        content = [{ methods = ['GET'], pool = 'default' }, { pool = 'primary' }]
        named_pools.primary.de.backends = ['a:1']"),
    ("country", "plan = 'pro'
        residency = { allow = ['any'], unknown = 'refuse', client = [{ when = ['country:CH'], allow = ['set:HOME'] }] }"),
    ("strict", "plan = 'pro'\nbudgets.all = { rate = '1/m', strict = true }"),
];

const LIMIT: Duration = Duration::from_mins(6);
const PATIENCE: Duration = Duration::from_secs(30);
